"""Runs a worker in the background, with handlers that the test finishes one at a time."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import dwell
from dwell.aio.runner import work
from dwell.blocking.loop import LOOP
from dwell.blocking.worker import in_threads


class Handlers:
    def __init__(self) -> None:
        self._started: SimpleQueue[dwell.Message] = SimpleQueue()
        self._finish = threading.Semaphore(0)

    def __call__(self, message: dwell.Message) -> None:
        self._started.put(message)
        self._finish.acquire()

    def started(self) -> dwell.Message:
        """Waits for the next handler to start, and returns its message."""
        return self._started.get()

    def finish(self, count: int = 1) -> None:
        """Lets `count` running or future handlers return."""
        self._finish.release(count)


@contextlib.contextmanager
def working(client: dwell.Client, queue: dwell.Queue, *, concurrency: int = 1) -> Iterator[Handlers]:
    handlers, stop = Handlers(), asyncio.Event()
    with ThreadPoolExecutor(concurrency) as threads:
        worker = in_threads(dwell.worker(queue, concurrency=concurrency, prefetch=20)(handlers), threads)
        running = asyncio.run_coroutine_threadsafe(work(client._inner, (worker,), stop), LOOP.loop())
        try:
            yield handlers
        finally:
            LOOP.loop().call_soon_threadsafe(stop.set)
            handlers.finish(1000)
            running.result()


def receive(queue: dwell.Queue) -> dwell.Message:
    """Returns a message that must already be ready."""
    message = queue.receive()
    assert message
    return message
