import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import dwell

if TYPE_CHECKING:
    from dwell.testing import DevServer

pytest_plugins = ["dwell.testing"]

SOON_S = 60
HERE = Path(__file__).parent

_results = tempfile.TemporaryDirectory(prefix="dwell-test-")
# Use the file result backend, because `rpc://` does not support Celery chords. Test modules read this variable on
# import.
os.environ["RESULTS"] = f"file://{_results.name}"


@contextmanager
def worker(
    *options: str, queues: str = "celery,notes", results: str = os.environ["RESULTS"]
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a Celery worker. If the worker is still running when the block exits, kills its process group."""
    command = [
        sys.executable,
        "-m",
        "celery",
        "-A",
        "tasks",
        "worker",
        "--loglevel",
        "INFO",
        "--without-mingle",
        *options,
    ]
    environment = os.environ | {"RESULTS": results}
    process = subprocess.Popen([*command, "--queues", queues], cwd=HERE, env=environment, start_new_session=True)
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@pytest.fixture(scope="session")
def client(dwell_server: DevServer) -> Iterator[dwell.Client]:
    with dwell.connect() as client:
        client.queue("noted").declare()
        client.queue("celery").declare()
        client.queue("notes").declare()
        yield client


@pytest.fixture(scope="session")
def running(client: dwell.Client) -> Iterator[None]:
    """Runs a shared worker. Tests that disrupt a worker must start their own."""
    with worker("--concurrency", "2", "--hostname", "shared@test", "--task-events"):
        from tasks import add  # Must be imported after `RESULTS` is set.

        add.delay(0, 0).get(interval=0.05)
        yield


@pytest.fixture
def records(client: dwell.Client) -> dwell.Queue:
    client.queue("noted").recall_matching(all=True)
    return client.queue("noted")


def take(records: dwell.Queue, many: int) -> list[object]:
    taken = []
    with records.consume() as consumer:
        for _ in range(many):
            message = consumer.next(timeout=SOON_S)
            assert message
            with message:
                taken.append(message.json()[0])
    return taken


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + SOON_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)
