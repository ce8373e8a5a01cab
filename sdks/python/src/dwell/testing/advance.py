"""One advance of the manual clock: the `dwell cluster time advance` command, and the workers that it waits for."""

import asyncio
from collections.abc import Iterable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Any

from dwell.aio.worker import Worker, check_workers
from dwell.errors import DwellError, InvalidArgument
from dwell.options import Options
from dwell.testing.process import run_command
from dwell.testing.workers import start_worker
from dwell.times import Duration, milliseconds

_ABANDON_TIMEOUT_S = 5
"""The time that workers get to requeue the messages of abandoned handlers. It elapses only if a handler blocks its loop."""


class Advance:
    """A validated call of `TestServer.advance`."""

    def __init__(
        self,
        options: Options,
        by: Duration,
        workers: Iterable[Worker[Any]],
        outbox: str | None,
        outbox_schema: str | None,
        timeout: Duration,
    ) -> None:
        self._options = options
        self._workers = tuple(workers)
        if self._workers:
            check_workers(self._workers)
        if outbox == "":
            # The relay would connect to the database that the PG* variables name.
            raise InvalidArgument("`outbox` must be the URL of a PostgreSQL database (got '')")
        if outbox is None and outbox_schema is not None:
            raise InvalidArgument("`outbox_schema` requires `outbox`, the URL of the database")

        timeout_ms = milliseconds(timeout, "timeout", positive=True)
        self._timeout_s = timeout_ms / 1000
        self._arguments = [f"--timeout={timeout_ms}ms", "cluster", "time", "advance"]
        self._arguments.append(f"{milliseconds(by, 'by')}ms")
        self._arguments += [f"--wait-for={worker.queue}" for worker in self._workers]
        self._settings = {"DWELL_SERVER": ",".join(options.servers), "DWELL_NAMESPACE": options.namespace}

        if outbox is not None:
            self._arguments.append("--outbox")
            # The URL can contain a password, which other users could read in the arguments.
            self._settings["DWELL_OUTBOX_DATABASE_URL"] = outbox
        if outbox_schema is not None:
            self._arguments.append(f"--schema={outbox_schema}")

        self._cancelled: Future[None] = Future()

    def cancel(self) -> None:
        """Makes a `run` in another thread kill the command and abandon the handlers."""
        self._cancelled.set_result(None)

    def run(self, async_loop: asyncio.AbstractEventLoop) -> None:
        """Blocks until the clock has advanced and the workers have stopped. Asynchronous handlers run on `async_loop`."""
        shutdown: Future[float] = Future()
        running = {start_worker(worker, self._options, async_loop, shutdown): worker for worker in self._workers}

        grace_s = 0.0
        try:
            with run_command(self._arguments, self._settings) as command:
                done, _ = wait([command, self._cancelled, *running], return_when=FIRST_COMPLETED)

            # A worker's error comes first, because it also makes the command fail.
            for future in (*running, command):
                if future in done:
                    future.result()

            if command not in done:
                raise DwellError("the advance was interrupted before the clock reached its target")
            grace_s = self._timeout_s
        finally:
            shutdown.set_result(grace_s)
            wait(running, grace_s + _ABANDON_TIMEOUT_S)

        for future, worker in running.items():
            try:
                future.result(timeout=0)
            except TimeoutError:
                raise DwellError(
                    f"a handler for queue {worker.queue} was still running {self._timeout_s:g}s after the advance; "
                    "make it return, or raise `timeout`"
                ) from None
