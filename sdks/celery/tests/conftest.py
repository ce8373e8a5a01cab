from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import dwell

if TYPE_CHECKING:
    from dwell.testing import DevServer

pytest_plugins = ["dwell.testing"]

HERE = Path(__file__).parent

_results = tempfile.TemporaryDirectory(prefix="dwell-test-")
# `rpc://` cannot do chords. The tests' modules read it when they are imported.
os.environ["RESULTS"] = f"file://{_results.name}"


@contextmanager
def worker(
    *options: str, queues: str = "celery,notes", results: str = os.environ["RESULTS"]
) -> Iterator[subprocess.Popen[bytes]]:
    """Killed with all of its processes at the end, if it has not ended by then."""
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
    """A worker for all tests that do not harm it."""
    with worker("--concurrency", "2", "--hostname", "shared@test", "--task-events"):
        from tasks import add  # Not before `RESULTS` is set.

        add.delay(0, 0).get(interval=0.05)
        yield
