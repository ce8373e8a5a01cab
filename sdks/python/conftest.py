import itertools
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

import dwell

if TYPE_CHECKING:
    from dwell.testing import DevServer

pytest_plugins = ["dwell.testing", "postgres"]

_numbers = itertools.count(1)


@pytest.fixture(scope="session")
def _shared_client(dwell_server: DevServer) -> Iterator[dwell.Client]:
    with dwell.connect() as client:
        yield client


@pytest.fixture
def client(request: pytest.FixtureRequest, _shared_client: dwell.Client) -> Iterator[dwell.Client]:
    """Provides a client of the shared server, whose clock runs normally.

    If the test also uses `dwell_test_server`, the client connects to that server instead. The test then has an empty
    namespace, and moves the clock with `dwell_test_server.advance("1h")`.
    """
    if "dwell_test_server" in request.fixturenames:
        request.getfixturevalue("dwell_test_server")
        with dwell.connect() as client:
            yield client
    else:
        yield _shared_client


@pytest.fixture
def queue(client: dwell.Client) -> dwell.Queue:
    """Provides a new queue for each test."""
    return client.queue(f"test-{next(_numbers)}").declare()
