"""Servers for tests: real ones on free ports of this machine, and fakes in memory, which need no program. All begin empty and
leave nothing behind.

With pytest, say `pytest_plugins = ["dwell.testing"]` in the top `conftest.py`, and take the fixture `dwell_server`, or
`fake_dwell_server`.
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
from dwell.times import Duration, milliseconds
from dwell.v1 import cluster_pb2, time_pb2
from dwell.wire.cluster import Cluster, Effect
from dwell.wire.methods import CLUSTER_STATUS, SET_TIME

__all__ = ["DevServer", "FakeServer", "dwell_server", "fake_dwell_server"]

_PORTS = range(20000, 30000)
"""Below those that Linux gives to connections."""


class DevServer:
    """A cluster of `dwell dev`, for as long as its `with` block lasts.

    The program is the one that the variable `DWELL_BINARY` names, or else `dwell` on the PATH. Within the block the variables
    `DWELL_SERVER` and so on lead to it: `dwell.connect()` finds it. Errors: `DwellError` if it does not start, with what it
    said.
    """

    def __init__(self, *, nodes: int = 1, tls: bool = False, users: bool = False) -> None:
        self._options = [*(["--tls"] if tls else []), *(["--users"] if users else [])]
        self._nodes = nodes
        self._variables = pytest.MonkeyPatch()
        self.processes: dict[str, int] = {}
        """The process id of each node, by its address for clients."""

    def __enter__(self) -> Self:
        with ExitStack() as held:
            self._data = Path(held.enter_context(tempfile.TemporaryDirectory(prefix="dwell-test-"))) / "data"
            self._start(str(_claim_ports(self._nodes, held)))
            self._held = held.pop_all()
        return self

    def _start(self, port: str) -> None:
        program = os.environ.get("DWELL_BINARY") or shutil.which("dwell")
        if not program:
            raise DwellError("there is no `dwell` on the PATH, and DWELL_BINARY names none")
        command = [program, "dev", "--nodes", str(self._nodes), "--port", port, "--data-dir", str(self._data)]
        # What is set for the cluster that somebody works with is not meant for this one.
        others = [name for name in os.environ if name.startswith("DWELL_") and name != "DWELL_BINARY"]
        environment = {name: value for name, value in os.environ.items() if name not in others}
        self._process = subprocess.Popen(
            [*command, *self._options], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert self._process.stdout
        said: list[str] = []
        for line in self._process.stdout:
            said.append(line)
            words = shlex.split(line) if line.startswith("export ") else line.split()
            if line.startswith("export "):
                exported = dict(word.split("=", 1) for word in words[1:])
            elif len(words) == 6 and words[0].isdigit():
                self.processes[words[1]] = int(words[4])
            elif " leads " in line:
                break
        else:
            raise DwellError(f"{program} dev ended with status {self._process.wait()}: {''.join(said)}")
        for name in others:
            self._variables.delenv(name)
        for name, value in exported.items():
            self._variables.setenv(name, value)

    def advance(self, by: Duration) -> None:
        """Lets time pass for the servers, and for them alone: what is due by then comes at once, so that a test of a delay of
        an hour takes no longer than others. Not for a server that tests share: its clock stays ahead of theirs."""
        with connect() as client:
            # Waits for a leader, which the call that sets the time cannot.
            next(client.queues(), None)
            LOOP.run(_advance(client._behind.session.cluster, milliseconds(by)))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._variables.undo()
        self._process.terminate()
        # It waits for its nodes.
        self._process.communicate()
        self._held.close()


async def _advance(cluster: Cluster, by_ms: int) -> None:
    status = (await cluster.call(CLUSTER_STATUS, cluster_pb2.GetClusterStatusRequest(), Effect.NONE)).response
    now_ms = status.clock.machine_time_us // 1000
    request = time_pb2.SetMachineTimeRequest(
        machine_time_ms=now_ms + by_ms, expected_machine_time_ms=now_ms, expected_settings=status.clock.settings
    )
    await cluster.call(SET_TIME, request, Effect.ONCE)


def _claim_ports(nodes: int, held: ExitStack) -> int:
    """The first of those that the nodes will take: each has four, and the next one's are ten higher. The last of each ten
    is held, so that tests which run side by side choose others."""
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
    """A server for all tests of a run, that `dwell.connect()` finds. Queues of other names keep tests apart."""
    with DevServer() as server:
        yield server


@pytest.fixture
def fake_dwell_server() -> Iterator[FakeServer]:
    """A fake for one test, that `dwell.connect()` finds."""
    with FakeServer() as server:
        yield server
