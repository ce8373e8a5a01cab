"""A local cluster that runs in real time."""

import random
import socket
import tempfile
from contextlib import ExitStack, suppress
from typing import Self

from dwell.testing.process import environment, exported, run_server

_PORTS = range(20000, 30000)
"""Candidate ports, below the Linux ephemeral port range."""


class DevServer:
    """A context manager that runs a `dwell dev` cluster, for tests that need real time, failover, TLS or users.

    Inside the `with` block, the `DWELL_*` environment variables point to the cluster, so `dwell.connect()` needs no
    arguments. If the server fails to start, raises a `DwellError` that includes the server's output.
    """

    def __init__(self, *, nodes: int = 1, tls: bool = False, users: bool = False) -> None:
        self._options = [*(["--tls"] if tls else []), *(["--users"] if users else [])]
        self._nodes = nodes
        self.processes: dict[str, int] = {}
        """The process ID of each node, by client address."""

    def __enter__(self) -> Self:
        with ExitStack() as held:
            directory = held.enter_context(tempfile.TemporaryDirectory(prefix="dwell-test-"))
            port = _claim_ports(self._nodes, held)
            arguments = ["dev", f"--nodes={self._nodes}", f"--port={port}", f"--data-dir={directory}/data"]
            output = held.enter_context(run_server([*arguments, *self._options], ready=" leads "))
            rows = (line.split() for line in output)
            self.processes = {row[1]: int(row[4]) for row in rows if len(row) == 6 and row[0].isdigit()}
            held.enter_context(environment(exported(output)))
            self._held = held.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._held.close()


def _claim_ports(nodes: int, held: ExitStack) -> int:
    """Reserves a block of ten ports per node and returns the first port.

    Each node uses the first five ports of its block. The tenth port is kept bound to mark the block as taken, so that
    concurrent tests choose other blocks.
    """
    while True:
        first = random.randrange(_PORTS.start, _PORTS.stop, 10)
        with suppress(OSError), ExitStack() as claims:
            for ten in range(first, first + 10 * nodes, 10):
                claims.enter_context(socket.create_server(("127.0.0.1", ten + 9)))
                for port in range(ten, ten + 5):
                    socket.create_server(("127.0.0.1", port)).close()
            held.push(claims.pop_all())
            return first
