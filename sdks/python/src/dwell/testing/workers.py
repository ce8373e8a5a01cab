"""Runs an application's workers in the background while a test advances the clock."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import Any

from dwell import aio
from dwell.aio.runner import run_worker
from dwell.aio.worker import Worker
from dwell.blocking.loop import LOOP
from dwell.blocking.worker import in_threads
from dwell.options import Options


def start_worker(
    worker: Worker[Any], options: Options, async_loop: asyncio.AbstractEventLoop, shutdown: Future[float]
) -> Future[None]:
    """Starts a worker, on `async_loop` if its handler is asynchronous. The result completes when the worker has stopped.

    To stop the worker, complete `shutdown` with the number of seconds that running handlers get to return. A worker that
    takes longer abandons its handlers, and fails with `TimeoutError`.
    """
    if worker.is_async:
        return asyncio.run_coroutine_threadsafe(_run(worker, options, shutdown), async_loop)

    threaded = in_threads(worker, _DaemonThreads())
    return asyncio.run_coroutine_threadsafe(_run(threaded, options, shutdown), LOOP.loop())


async def _run(worker: Worker[Any], options: Options, shutdown: Future[float]) -> None:
    stop = asyncio.Event()
    async with aio.Client(options) as client:
        working = asyncio.create_task(run_worker(client, worker, stop))
        endings: list[asyncio.Future[Any]] = [working, asyncio.wrap_future(shutdown)]
        await asyncio.wait(endings, return_when=asyncio.FIRST_COMPLETED)

        stop.set()
        await asyncio.wait_for(working, shutdown.result() if shutdown.done() else None)


class _DaemonThreads(Executor):
    """An executor that starts a thread per call. Unlike a thread pool, it lets Python exit while a handler hangs."""

    def submit[**Parameters, Result](
        self, function: Callable[Parameters, Result], /, *arguments: Parameters.args, **named: Parameters.kwargs
    ) -> Future[Result]:
        future: Future[Result] = Future()
        future.set_running_or_notify_cancel()

        def call() -> None:
            try:
                future.set_result(function(*arguments, **named))
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=call, name="dwell-worker", daemon=True).start()
        return future
