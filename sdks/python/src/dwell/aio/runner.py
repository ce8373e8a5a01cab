"""Runs the worker loop and handles graceful shutdown."""

import asyncio
import contextlib
import logging
import signal
import threading
from collections.abc import Iterator
from types import FrameType

from dwell.aio.client import Client, connect
from dwell.aio.consumer import Consumer
from dwell.aio.message import Message, log_name
from dwell.aio.worker import Handler, HandlerNotRun, Worker, check_workers, complete
from dwell.dispositions import Disposition
from dwell.tracing import continue_trace
from dwell.wire.subscription import ConsumerOptions

_log = logging.getLogger("dwell")

_WARN_AFTER_S = 1.0
"""How long shutdown may take before a message is logged, so that the program does not appear to hang after Ctrl-C."""


async def run(*workers: Worker[Handler], client: Client | None = None, signals: bool = True) -> None:
    """Runs workers until SIGTERM, Ctrl-C or cancellation.

    On shutdown, waits for running handlers and requeues the remaining messages without counting a delivery attempt. A
    second signal or cancellation stops the workers immediately.

    Without `client`, connects using the `DWELL_*` environment variables. Signals are left to the host application,
    such as a web server, with `signals=False` and in any thread but the main one.

    Workers keep reconnecting during an outage of any length. A permanent error, such as `NotFound`, is logged, stops
    all workers and is raised. This includes a `TypeError` for a handler whose body cannot run, such as a generator.
    """
    stop = asyncio.Event()
    async with contextlib.AsyncExitStack() as stack:
        try:
            check_workers(workers)
            if signals:
                stack.enter_context(shutdown_signals(stop, asyncio.get_running_loop()))
            client = client or await stack.enter_async_context(connect())
        except Exception as error:
            # A web server runs this function as a background task, whose exception is not seen until shutdown.
            _log.error("cannot start the workers: %r", error)
            raise
        await work(client, workers, stop)


@contextlib.contextmanager
def shutdown_signals(stop: asyncio.Event, loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Installs handlers so that the first SIGTERM or SIGINT sets `stop` and the second terminates the process.

    Does nothing outside the main thread, where Python cannot install signal handlers.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    signals = (signal.SIGTERM, signal.SIGINT)
    ended = threading.Event()

    def on_signal(number: int, frame: FrameType | None) -> None:
        for one in signals:
            signal.signal(one, signal.SIG_DFL)
        loop.call_soon_threadsafe(stop.set)
        loop.call_soon_threadsafe(loop.call_later, _WARN_AFTER_S, warn_if_running)

    def warn_if_running() -> None:
        if not ended.is_set():
            _log.warning("finishing running jobs; press Ctrl-C or signal again to exit immediately")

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
    tasks = {asyncio.create_task(run_worker(client, worker, stop)) for worker in workers}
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


async def run_worker(client: Client, worker: Worker[Handler], stop: asyncio.Event) -> None:
    """Runs one worker until `stop` is set, and then waits for its handlers. Cancellation cancels the handlers."""
    free = asyncio.Semaphore(worker.concurrency)
    running: set[asyncio.Task[None]] = set()
    errors: list[BaseException] = []
    options = ConsumerOptions(
        worker.prefetch, always_prefetch=worker.always_prefetch, worker=worker.name, wait_for_cluster=True
    )
    subscription = client.session.subscription(worker.queue, options)
    consumer = Consumer(client.session, subscription)

    def fail(error: BaseException) -> None:
        if not errors:
            _log.error("the worker for queue %s is stopping: %r", worker.queue, error)
        errors.append(error)
        consumer.stop()
        stop.set()

    def on_handler_done(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()):
            fail(error)
        running.discard(task)
        subscription.buffer.set_free_slots(worker.concurrency - len(running))
        free.release()

    async def watch() -> None:
        await stop.wait()
        consumer.stop()

    watching = asyncio.create_task(watch())
    try:
        while True:
            subscription.buffer.set_free_slots(worker.concurrency - len(running))
            # Wait for a free handler slot first, because reading a message from the consumer counts as a delivery
            # attempt.
            await free.acquire()
            message = await consumer.next()
            if message is None:
                break
            message._worker = worker.name
            task = asyncio.create_task(_handle(worker.handler, message, stop))
            running.add(task)
            task.add_done_callback(on_handler_done)
    except asyncio.CancelledError:
        for task in running:
            task.cancel()
        raise
    except Exception as error:
        fail(error)
    finally:
        watching.cancel()
        try:
            await _drain(running)
        finally:
            await consumer.close()
    if errors:
        raise errors[0]
    if not stop.is_set():
        _log.warning("the worker for queue %s stopped because its client was closed", worker.queue)


async def _handle(handler: Handler, message: Message, stop: asyncio.Event) -> None:
    """Runs the handler and settles the message. Raises only if the worker must stop."""
    if message.cancelled:
        return
    try:
        with continue_trace(message.headers):
            await _call(handler, message, stop)
    except Disposition as disposition:
        message.auto_settle(disposition)
    except HandlerNotRun:
        # The message is not at fault, so it is requeued as at a shutdown, without using an attempt.
        message.auto_settle(asyncio.CancelledError())
        raise
    except Exception as error:
        _log.exception("handler failed for %s (attempt %d)", log_name(message), message.attempt)
        message.auto_settle(error, backoff=True)
    except BaseException as error:
        message.auto_settle(error)
        raise
    else:
        message.auto_settle(None)


async def _call(handler: Handler, message: Message, stop: asyncio.Event) -> None:
    try:
        await complete(handler(message))
    except (asyncio.CancelledError, SystemExit) as error:
        if stop.is_set() and isinstance(error, asyncio.CancelledError):
            raise
        # The worker is not shutting down, so either the handler awaited a cancelled task or a library called
        # `sys.exit`. Treat both as handler failures, because requeuing the message would redeliver it endlessly.
        raise RuntimeError(f"the handler raised {error!r}") from error
