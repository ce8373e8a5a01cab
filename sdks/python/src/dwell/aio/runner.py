"""Runs the worker loop and handles graceful shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType

from dwell.aio.client import Client, connect
from dwell.aio.message import Message
from dwell.aio.worker import Handler, Worker, check_workers
from dwell.dispositions import Reject, Retry
from dwell.errors import DwellError
from dwell.times import Duration
from dwell.tracing import continue_trace

_log = logging.getLogger("dwell")

_WARN_AFTER_S = 1.0
"""How long shutdown may take before a message is logged, so that the program does not appear to hang after Ctrl-C."""
_BACKOFF_INITIAL_S, _BACKOFF_MAX_S = 1, 60
"""The minimum and maximum retry delay for queues without a backoff setting. The delay prevents tight retry loops."""


async def run(*workers: Worker[Handler], client: Client | None = None, signals: bool = True) -> None:
    """Runs workers until SIGTERM, Ctrl-C or cancellation.

    On shutdown, waits for running handlers and requeues the remaining messages without counting a delivery attempt. A
    second signal or cancellation stops the workers immediately.

    Without `client`, connects using the `DWELL_*` environment variables. Must be called from the main thread unless
    `signals=False`, which leaves signal handling to the host application, such as a web server.

    If a worker's consumer fails, its error (such as `NotFound`) is propagated to the caller.
    """
    check_workers(workers)
    stop = asyncio.Event()
    with shutdown_signals(stop, asyncio.get_running_loop()) if signals else contextlib.nullcontext():
        if client:
            await work(client, workers, stop)
        else:
            async with connect() as client:
                await work(client, workers, stop)


@contextlib.contextmanager
def shutdown_signals(stop: asyncio.Event, loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Installs handlers so that the first SIGTERM or SIGINT sets `stop` and the second terminates the process."""
    signals = (signal.SIGTERM, signal.SIGINT)
    ended = threading.Event()

    def on_signal(number: int, frame: FrameType | None) -> None:
        for one in signals:
            signal.signal(one, signal.SIG_DFL)
        loop.call_soon_threadsafe(stop.set)
        loop.call_soon_threadsafe(loop.call_later, _WARN_AFTER_S, warn_if_running)

    def warn_if_running() -> None:
        if not ended.is_set():
            _log.warning("shutting down after the running handlers finish; signal again to exit immediately")

    before = {one: signal.signal(one, on_signal) for one in signals}
    try:
        yield
    finally:
        ended.set()
        for one, handler in before.items():
            # `None` means that the previous signal handler was not installed from Python, so it cannot be restored.
            signal.signal(one, signal.SIG_DFL if handler is None else handler)


async def work(client: Client, workers: tuple[Worker[Handler], ...], stop: asyncio.Event) -> None:
    """Runs workers until `stop` is set or one of them fails, then shuts them all down gracefully."""
    tasks = {asyncio.create_task(_work(client, worker, stop)) for worker in workers}
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        stop.set()
        await _drain(tasks)
    for task in tasks:
        task.result()


async def _drain(tasks: set[asyncio.Task[None]]) -> None:
    """Waits for `tasks`, and cancels them if the wait is cancelled."""
    waiting = set(tasks)
    if waiting:
        try:
            await asyncio.wait(waiting)
        except asyncio.CancelledError:
            for task in waiting:
                task.cancel()
            await asyncio.wait(waiting)
            raise


async def _work(client: Client, worker: Worker[Handler], stop: asyncio.Event) -> None:
    free = asyncio.Semaphore(worker.concurrency)
    running: set[asyncio.Task[None]] = set()
    consumer = client.queue(worker.queue).consume(prefetch=worker.prefetch)
    backoff = asyncio.create_task(_fallback_backoff(client, worker.queue))

    async def handle(message: Message) -> None:
        try:
            with continue_trace(message.headers):
                await _handle(worker.handler, message, stop)
        except (Reject, Retry) as verdict:
            message.auto_settle(verdict)
        except Exception as error:
            _log.exception(
                "handler failed for message %d in queue %s (attempt %d)",
                message.sequence,
                message.queue,
                message.attempt,
            )
            message.auto_settle(error, await backoff)
        except BaseException as error:
            message.auto_settle(error)
            raise
        else:
            message.auto_settle(None)
        finally:
            free.release()

    async def watch() -> None:
        await stop.wait()
        consumer.stop()

    watching = asyncio.create_task(watch())
    try:
        while True:
            # Wait for a free handler slot first, because reading a message from the consumer counts as a delivery
            # attempt.
            await free.acquire()
            message = await consumer.next()
            if message is None:
                break
            task = asyncio.create_task(handle(message))
            running.add(task)
            task.add_done_callback(running.discard)
    except asyncio.CancelledError:
        for task in running:
            task.cancel()
        raise
    finally:
        watching.cancel()
        try:
            await _drain(running)
        finally:
            backoff.cancel()
            await consumer.close()


async def _handle(handler: Handler, message: Message, stop: asyncio.Event) -> None:
    try:
        result = handler(message)
        # Only an async handler needs to be awaited. A synchronous handler has already finished.
        if inspect.isawaitable(result):
            await result
    except (asyncio.CancelledError, SystemExit) as error:
        if stop.is_set() and isinstance(error, asyncio.CancelledError):
            raise
        # The worker is not shutting down, so either the handler awaited a cancelled task or a library called
        # `sys.exit`. Treat both as handler failures, because requeuing the message would redeliver it endlessly.
        raise RuntimeError(f"the handler raised {error!r}") from error


async def _fallback_backoff(client: Client, queue: str) -> Callable[[int], Duration] | None:
    """Returns the default backoff function, or None if the queue has its own backoff."""
    # Ignore errors, because the worker must still run if it lacks permission to read the queue's settings.
    with contextlib.suppress(DwellError):
        if (await client.queue(queue).describe()).settings.HasField("backoff"):
            return None
    return lambda attempt: min(_BACKOFF_INITIAL_S * 2 ** min(attempt - 1, 16), _BACKOFF_MAX_S)
