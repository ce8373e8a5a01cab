"""The pytest fixtures."""

from collections.abc import Iterator

import pytest

from dwell.testing.dev_server import DevServer
from dwell.testing.manual_clock import TestServer


@pytest.fixture(scope="session")
def _dwell_test_process() -> Iterator[TestServer]:
    with TestServer().running() as server:
        yield server


@pytest.fixture
def dwell_test_server(_dwell_test_process: TestServer) -> Iterator[TestServer]:
    """Provides an empty namespace with its own manual clock. Clients that the test creates connect to it."""
    with _dwell_test_process.namespace():
        yield _dwell_test_process


@pytest.fixture(scope="session")
def dwell_server() -> Iterator[DevServer]:
    """Provides a server that runs in real time, for the whole session. Use distinct queue names to isolate tests."""
    with DevServer() as server:
        yield server
