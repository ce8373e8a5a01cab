"""Workers that run message handlers in a thread pool."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor

from dwell import aio
from dwell.aio.runner import shutdown_signals, work
from dwell.aio.worker import Handler as AsyncHandler
from dwell.aio.worker import Worker, check_result, check_workers
from dwell.blocking.client import Client, connect
from dwell.blocking.loop import LOOP
from dwell.blocking.message import Message
from dwell.outgoing import Named, name_of

__all__ = ["Worker", "run", "worker"]

Handler = Callable[[Message], object]
Middleware = Callable[[Message, Callable[[], None]], object]

_STOP_POLL_INTERVAL_S = 0.1
"""The interval at which `run` checks its `stop` event, which an event loop cannot wait for."""


def worker(
    queue: str | Named,
    *,
    concurrency: int = 1,
    prefetch: int | None = None,
    always_prefetch: bool = False,
    name: str = "",
    middleware: Sequence[Middleware] = (),
) -> Callable[[Handler], Worker[Handler]]:
    """Turns a function into a worker that handles a queue's messages in `concurrency` threads.

    If the handler returns, the message is acknowledged. If the handler raises, the message is retried after the queue's
    backoff. If the queue has no backoff, the delay starts at one second and doubles up to a minute. Raise
    `Reject(error)` to fail it for good, `Retry(after)` to choose the delay, or `Snooze(after)` to postpone it
    without using an attempt. A long-running handler should check `message.cancelled`.

    A failure is recorded with its causes, its stack trace and the worker's `name` (default: `host:pid`).

    The worker holds up to `prefetch` messages (default: twice `concurrency`). Prefetching a message does not count as
    a delivery attempt. Unless `always_prefetch` is set, the worker does not prefetch from a queue that has a
    `work_timeout`, a rate limit or a concurrency limit; see `Queue.consume`.

    Each `middleware` wraps every attempt, and the first is outermost. It is called as `middleware(message, call_next)`,
    where `call_next()` runs the remaining middleware and the handler, and raises what they raise. The message is
    settled by the outcome of the outermost middleware.
    """
    return lambda handler: Worker(
        functools.reduce(_wrap, reversed(middleware), handler),
        name_of(queue),
        prefetch or 2 * concurrency,
        concurrency,
        always_prefetch,
        name,
        is_async=False,
    )


def _wrap(handler: Handler, middleware: Middleware) -> Handler:
    @functools.wraps(handler)
    def wrapped(message: Message) -> None:
        check_result(middleware(message, lambda: check_result(handler(message))))

    return wrapped


def run(
    *workers: Worker[Handler], client: Client | None = None, signals: bool = True, stop: threading.Event | None = None
) -> None:
    """Runs workers until SIGTERM or Ctrl-C, or until `stop` is set.

    On shutdown, waits for running handlers and requeues the remaining messages without counting a delivery attempt. A
    second signal terminates the process. Without `client`, connects using the `DWELL_*` environment variables.

    Signals are left to the host application with `signals=False` and in any thread but the main one. To shut down
    there, set `stop` and wait for this function to return.

    Workers keep reconnecting during an outage of any length. A permanent error, such as `NotFound`, is logged, stops
    all workers and is raised. This includes a `TypeError` for a handler whose body cannot run, such as a generator.
    """
    check_workers(workers)
    for worker in workers:
        if inspect.iscoroutinefunction(worker.handler):
            raise TypeError(f"{worker.handler!r} is a coroutine function; use `dwell.aio.worker` and `dwell.aio.run`")

    stopping = asyncio.Event()
    with contextlib.ExitStack() as stack:
        client = client or stack.enter_context(connect())
        if signals:
            stack.enter_context(shutdown_signals(stopping, LOOP.loop()))
        if stop is not None:
            forwarding = asyncio.run_coroutine_threadsafe(_forward(stop, stopping), LOOP.loop())
            stack.callback(forwarding.cancel)

        threads = stack.enter_context(ThreadPoolExecutor(sum(worker.concurrency for worker in workers), "dwell-worker"))
        LOOP.run(work(client._inner, tuple(in_threads(worker, threads) for worker in workers), stopping))


async def _forward(source: threading.Event, target: asyncio.Event) -> None:
    while not source.is_set():  # noqa: ASYNC110
        await asyncio.sleep(_STOP_POLL_INTERVAL_S)
    target.set()


def in_threads(worker: Worker[Handler], threads: Executor) -> Worker[AsyncHandler]:
    """Returns an asynchronous worker that runs a blocking worker's handler in `threads`."""

    def call(message: Message) -> Exception | None:
        # The lease can be revoked during the handoff to this thread.
        if message.cancelled:
            return None
        try:
            check_result(worker.handler(message))
        except BaseException as error:
            if isinstance(error, Exception) and not isinstance(error, StopIteration):
                # If it were raised, asyncio would turn a `concurrent.futures.CancelledError` into a cancellation.
                return error
            # Wrap the exception, because a coroutine cannot raise `StopIteration`, and `SystemExit` would terminate
            # only the event loop thread.
            raise RuntimeError(f"the handler raised {error!r}") from error
        return None

    async def handle(message: aio.Message) -> None:
        context = contextvars.copy_context()
        error = await asyncio.get_running_loop().run_in_executor(threads, context.run, call, Message(message))
        if error is not None:
            raise error

    return Worker(
        handle, worker.queue, worker.prefetch, worker.concurrency, worker.always_prefetch, worker.name, is_async=True
    )
