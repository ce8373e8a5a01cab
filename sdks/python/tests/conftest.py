from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

import dwell

if TYPE_CHECKING:
    from dwell.testing import DevServer, FakeServer

pytest_plugins = ["dwell.testing"]

_numbers = itertools.count(1)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Runs each test that uses `client` against both a real server and a `FakeServer`.

    Tests marked `real` run only against the real server.
    """
    if "client" in metafunc.fixturenames:
        is_real = metafunc.definition.get_closest_marker("real")
        metafunc.parametrize("client", ["real"] if is_real else ["real", "fake"], indirect=True)


@pytest.fixture(scope="session")
def real_client(dwell_server: DevServer) -> Iterator[dwell.Client]:
    with dwell.connect() as client:
        yield client


@pytest.fixture
def client(request: pytest.FixtureRequest, real_client: dwell.Client) -> Iterator[dwell.Client]:
    if request.param == "real":
        yield real_client
    else:
        from dwell.testing import FakeServer  # Imported late so that pytest loads the plugin first.

        with FakeServer() as server, ticking(server), dwell.connect() as client:
            yield client


@contextmanager
def ticking(server: FakeServer) -> Iterator[None]:
    """Advances the fake server's clock to keep pace with real time."""
    ended = threading.Event()

    def tick() -> None:
        started, advanced_ms = time.monotonic(), 0
        while not ended.wait(0.005):
            passed_ms = int((time.monotonic() - started) * 1000)
            server.advance((passed_ms - advanced_ms) / 1000)
            advanced_ms = passed_ms

    ticker = threading.Thread(target=tick)
    ticker.start()
    try:
        yield
    finally:
        ended.set()
        ticker.join()


@pytest.fixture
def queue(client: dwell.Client) -> dwell.Queue:
    """Provides a new queue for each test."""
    return client.queue(f"test-{next(_numbers)}").declare()
