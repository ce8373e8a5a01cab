"""Test servers: `DevServer` runs real nodes on free local ports, and `FakeServer` runs in memory.

Both start empty and clean up on exit. With pytest, add `pytest_plugins = ["dwell.testing"]` to the top-level
`conftest.py` and use the `dwell_server` or `fake_dwell_server` fixture.
"""

from __future__ import annotations

import os
import random
import shlex
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType

import pytest
from typing_extensions import Self

from dwell.blocking.client import connect
from dwell.blocking.loop import LOOP
from dwell.errors import DwellError
from dwell.fake.server import FakeServer
from dwell.times import UNLIMITED, Duration, milliseconds
from dwell.v1 import cluster_pb2, time_pb2
from dwell.wire.cluster import Cluster, Idempotency
from dwell.wire.methods import CLUSTER_STATUS, SET_TIME

__all__ = ["DevServer", "FakeServer", "dwell_server", "fake_dwell_server"]

_PORTS = range(20000, 30000)
"""Candidate ports, below the Linux ephemeral port range."""


class DevServer:
    """A context manager that runs a `dwell dev` cluster.

    Uses the binary in `DWELL_BINARY`, or `dwell` from the PATH. Inside the `with` block, the `DWELL_*` environment
    variables point to the cluster, so `dwell.connect()` needs no arguments.

    If the server fails to start, raises a `DwellError` that includes the server's output.
    """

    def __init__(self, *, nodes: int = 1, tls: bool = False, users: bool = False) -> None:
        self._options = [*(["--tls"] if tls else []), *(["--users"] if users else [])]
        self._nodes = nodes
        self._variables = pytest.MonkeyPatch()
        self.processes: dict[str, int] = {}
        """The process ID of each node, by client address."""

    def __enter__(self) -> Self:
        with ExitStack() as held:
            self._data = Path(held.enter_context(tempfile.TemporaryDirectory(prefix="dwell-test-"))) / "data"
            self._start(str(_claim_ports(self._nodes, held)))
            self._held = held.pop_all()
        return self

    def _start(self, port: str) -> None:
        program = os.environ.get("DWELL_BINARY") or shutil.which("dwell")
        if not program:
            raise DwellError("cannot find the `dwell` binary; add it to the PATH or set DWELL_BINARY")
        command = [program, "dev", "--nodes", str(self._nodes), "--port", port, "--data-dir", str(self._data)]
        # Ignore environment variables that are meant for the developer's own cluster.
        others = [name for name in os.environ if name.startswith("DWELL_") and name != "DWELL_BINARY"]
        environment = {name: value for name, value in os.environ.items() if name not in others}
        self._process = subprocess.Popen(
            [*command, *self._options], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert self._process.stdout
        output: list[str] = []
        for line in self._process.stdout:
            output.append(line)
            words = shlex.split(line) if line.startswith("export ") else line.split()
            if line.startswith("export "):
                exported = dict(word.split("=", 1) for word in words[1:])
            elif len(words) == 6 and words[0].isdigit():
                self.processes[words[1]] = int(words[4])
            elif " leads " in line:
                break
        else:
            raise DwellError(f"{program} dev exited with status {self._process.wait()}: {''.join(output)}")
        for name in others:
            self._variables.delenv(name)
        for name, value in exported.items():
            self._variables.setenv(name, value)

    def advance(self, by: Duration) -> None:
        """Advances cluster time, so that a test does not have to wait for long delays.

        Do not use this on a server shared between tests, because cluster time stays ahead of the system clock.
        """
        with connect() as client:
            # Wait for a leader first, because the call that sets the time cannot be retried.
            next(client.queues(), None)
            LOOP.run(_advance(client._inner.session.cluster, milliseconds(by, "by", UNLIMITED)))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._variables.undo()
        self._process.terminate()
        # Waiting for `dwell dev` is enough, because it exits only after its nodes have stopped.
        self._process.communicate()
        self._held.close()


async def _advance(cluster: Cluster, by_ms: int) -> None:
    status = (await cluster.call(CLUSTER_STATUS, cluster_pb2.GetClusterStatusRequest(), Idempotency.READ_ONLY)).response
    now_ms = status.clock.cluster_time_us // 1000
    request = time_pb2.SetClusterTimeRequest(
        cluster_time_ms=now_ms + by_ms, expected_cluster_time_ms=now_ms, expected_epoch=status.clock.epoch
    )
    await cluster.call(SET_TIME, request, Idempotency.NOT_IDEMPOTENT)


def _claim_ports(nodes: int, held: ExitStack) -> int:
    """Reserves a block of ten ports per node and returns the first port.

    Each node uses the first four ports of its block. The tenth port is kept bound to mark the block as taken, so that
    concurrent tests choose other blocks.
    """
    while True:
        first = random.randrange(_PORTS.start, _PORTS.stop, 10)
        with suppress(OSError), ExitStack() as claims:
            for ten in range(first, first + 10 * nodes, 10):
                claims.enter_context(socket.create_server(("127.0.0.1", ten + 9)))
                for port in range(ten, ten + 4):
                    socket.create_server(("127.0.0.1", port)).close()
            held.push(claims.pop_all())
            return first


@pytest.fixture(scope="session")
def dwell_server() -> Iterator[DevServer]:
    """Provides a real server for the whole test session. Use distinct queue names to isolate tests."""
    with DevServer() as server:
        yield server


@pytest.fixture
def fake_dwell_server() -> Iterator[FakeServer]:
    """Provides a fresh `FakeServer` for one test."""
    with FakeServer() as server:
        yield server
