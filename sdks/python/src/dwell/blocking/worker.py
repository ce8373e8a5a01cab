"""Workers that run message handlers in a thread pool."""

import asyncio
import contextvars
import inspect
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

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


def worker(
    queue: str | Named,
    *,
    concurrency: int = 1,
    prefetch: int | None = None,
    always_prefetch: bool = False,
    name: str = "",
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
    """
    return lambda handler: Worker(
        handler, name_of(queue), prefetch or 2 * concurrency, concurrency, always_prefetch, name
    )


def run(*workers: Worker[Handler], client: Client | None = None) -> None:
    """Runs workers until SIGTERM or Ctrl-C. Must be called from the main thread.

    On shutdown, waits for running handlers and requeues the remaining messages without counting a delivery attempt. A
    second signal terminates the process. Without `client`, connects using the `DWELL_*` environment variables.

    Workers keep reconnecting during an outage of any length. A permanent error, such as `NotFound`, is logged, stops
    all workers and is raised. This includes a `TypeError` for a handler whose body cannot run, such as a generator.
    """
    check_workers(workers)
    for worker in workers:
        if inspect.iscoroutinefunction(worker.handler):
            raise TypeError(f"{worker.handler!r} is a coroutine function; use `dwell.aio.worker` and `dwell.aio.run`")
    if client is None:
        with connect() as client:
            return run(*workers, client=client)
    stop = asyncio.Event()
    with (
        shutdown_signals(stop, LOOP.loop()),
        ThreadPoolExecutor(sum(worker.concurrency for worker in workers), "dwell-worker") as threads,
    ):
        LOOP.run(work(client._inner, tuple(_in_threads(worker, threads) for worker in workers), stop))
    return None


def _in_threads(worker: Worker[Handler], threads: ThreadPoolExecutor) -> Worker[AsyncHandler]:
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

    return Worker(handle, worker.queue, worker.prefetch, worker.concurrency, worker.always_prefetch, worker.name)
