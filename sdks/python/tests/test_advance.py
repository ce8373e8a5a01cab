"""Checks that `TestServer.advance` runs workers. `examples/test_shop.py` adds the outbox."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import dwell
from dwell.testing import TestServer


def test_blocking_and_asyncio_workers_run_at_each_due_time(dwell_test_server: TestServer, client: dwell.Client) -> None:
    first = client.queue("first").declare(backoff=dwell.exponential("1h"))
    second = client.queue("second").declare()
    first.publish(b"")
    start, times = dwell_test_server.now, []

    @dwell.worker(first)
    def flaky(message: dwell.Message) -> None:
        times.append(dwell_test_server.now)
        if message.attempt < 3:
            raise ConnectionError
        second.publish(b"", delay="21h")

    @dwell.aio.worker(second)
    async def last(message: dwell.aio.Message) -> None:
        times.append(dwell_test_server.now)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(dwell_test_server.advance, "1d", workers=[flaky, last]).result()

    assert [(time - start) / timedelta(hours=1) for time in times] == [0, 1, 3, 24]
    assert second.describe().totals.acknowledged == 1


def test_asyncio_test_serves_handlers_and_push_on_its_loop(dwell_test_server: TestServer, client: dwell.Client) -> None:
    loops = []

    @dwell.aio.worker("jobs")
    async def handle(message: dwell.aio.Message) -> None:
        loops.append(asyncio.get_running_loop())

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"}")
        loops.append(asyncio.get_running_loop())
        writer.write(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
        writer.close()

    async def test() -> None:
        async with await asyncio.start_server(answer, "127.0.0.1") as endpoint:
            url = f"http://127.0.0.1:{endpoint.sockets[0].getsockname()[1]}"
            client.queue("hooks").declare(push=dwell.PushSettings(url)).publish({}, delay="2h")
            client.queue("jobs").declare().publish(b"", delay="1h")

            await dwell_test_server.aio.advance("2h", workers=[handle])

        assert loops == [asyncio.get_running_loop()] * 2

    asyncio.run(test())


def test_error_that_stops_a_worker_is_raised(dwell_test_server: TestServer, queue: dwell.Queue) -> None:
    queue.publish(b"")

    @dwell.worker(queue)
    def generator(message: dwell.Message) -> Iterator[None]:
        yield

    with pytest.raises(TypeError, match="yield"):
        dwell_test_server.advance("1h", workers=[generator], timeout="1d")
    with pytest.raises(dwell.DwellError, match="missing"):
        dwell_test_server.advance("1h", workers=[dwell.worker("missing")(print)])


_HANGING = """
import threading, dwell, dwell.testing
with dwell.testing.TestServer() as server, dwell.connect() as client:
    client.queue("stuck").declare().publish(b"")
    server.advance("1h", workers=[dwell.worker("stuck")(lambda message: threading.Event().wait())], timeout="1s")
"""


def test_hanging_handler_fails_the_advance_and_lets_python_exit() -> None:
    result = subprocess.run([sys.executable, "-c", _HANGING], capture_output=True, text=True)

    _, error = result.stderr.split("DwellError: ")
    assert "exited with status" in error


def test_schema_needs_a_database(dwell_test_server: TestServer) -> None:
    with pytest.raises(dwell.InvalidArgument, match="`outbox_schema` requires `outbox`"):
        dwell_test_server.advance(0, outbox_schema="shop")


def test_empty_database_url_is_refused(dwell_test_server: TestServer) -> None:
    with pytest.raises(dwell.InvalidArgument, match="`outbox` must be the URL"):
        dwell_test_server.advance(0, outbox="")
