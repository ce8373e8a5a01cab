"""Checks that a worker survives outages that are longer than the client's timeout."""

import asyncio
import contextlib
import logging
import os
import threading
from collections.abc import Iterator

import pytest
from background import working

import dwell
from dwell.blocking.loop import LOOP


class Proxy:
    """A TCP proxy to the server that drops all connections while it is down."""

    def __init__(self) -> None:
        self._up = False
        self._writers: list[asyncio.StreamWriter] = []
        self._server = LOOP.run(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    async def set_up(self, up: bool) -> None:
        self._up = up
        while self._writers:
            self._writers.pop().transport.abort()

    def close(self) -> None:
        LOOP.loop().call_soon_threadsafe(self._server.close)
        LOOP.run(self.set_up(False))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            if self._up:
                self._writers.append(writer)
                responses, requests = await asyncio.open_connection(*os.environ["DWELL_SERVER"].split(":"))
                await asyncio.gather(self._copy(reader, requests), self._copy(responses, writer))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)


@pytest.fixture
def warned() -> Iterator[threading.Event]:
    """Provides an event that is set when a consumer warns of an outage."""
    event = threading.Event()

    def observe(record: logging.LogRecord) -> bool:
        if record.levelno == logging.WARNING and "is reconnecting" in record.getMessage():
            event.set()
        return True

    logging.getLogger("dwell").addFilter(observe)
    yield event
    logging.getLogger("dwell").removeFilter(observe)


def test_worker_reconnects_and_learns_of_lost_leases(queue: dwell.Queue, warned: threading.Event) -> None:
    queue.publish_all(["running", "prefetched"])
    with (
        contextlib.closing(Proxy()) as proxy,
        dwell.connect(proxy.address, follow_leader=False, timeout="200ms") as client,
        working(client, queue) as handlers,
    ):
        warned.wait()
        LOOP.run(proxy.set_up(True))
        running = handlers.started()

        LOOP.run(proxy.set_up(False))
        with pytest.raises(dwell.OutcomeUnknown):
            running.ack()
        queue.recall_matching(all=True, revoke=True)
        queue.publish("new")
        handlers.finish()
        LOOP.run(proxy.set_up(True))
        running = handlers.started()
        assert running.text() == "new"

        LOOP.run(proxy.set_up(False))
        queue.recall(running, revoke=True)
        LOOP.run(proxy.set_up(True))
        assert running.wait_cancelled()


def test_close_reconnects_to_requeue(queue: dwell.Queue, warned: threading.Event) -> None:
    queue.publish("held")
    with contextlib.closing(Proxy()) as proxy, dwell.connect(proxy.address, follow_leader=False) as client:
        LOOP.run(proxy.set_up(True))
        consumer = client.queue(queue.name).consume()
        held = consumer.next()
        LOOP.run(proxy.set_up(False))
        warned.clear()
        closing = asyncio.run_coroutine_threadsafe(consumer._inner.close(), LOOP.loop())
        closing.add_done_callback(lambda _: warned.set())
        warned.wait()
        LOOP.run(proxy.set_up(True))
        closing.result()
        assert held
        assert queue.receive()


def test_close_fails_if_messages_stay_leased(queue: dwell.Queue) -> None:
    queue.publish("held")
    with contextlib.closing(Proxy()) as proxy, dwell.connect(proxy.address, follow_leader=False) as client:
        LOOP.run(proxy.set_up(True))
        consumer = client.queue(queue.name).consume()
        held = consumer.next()
        LOOP.run(proxy.set_up(False))
        client._inner.session.cluster.timeout_s = 0.1
        with pytest.raises(dwell.OutcomeUnknown):
            consumer.close()
        assert held
