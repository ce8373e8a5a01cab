"""The cluster that the client programs run against."""

import asyncio
import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Self


class Cluster:
    """A three-node `dwell dev` cluster that tracks leader changes."""

    def __init__(self, dwell: str, folder: Path) -> None:
        self._dwell = dwell
        self._folder = folder
        self.amqp: dict[str, str] = {}
        self.processes: dict[str, int] = {}
        self.leaders: list[str] = []

    async def __aenter__(self) -> Self:
        self._process = await asyncio.create_subprocess_exec(
            self._dwell,
            "dev",
            "--nodes",
            "3",
            "--data-dir",
            str(self._folder),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        led = asyncio.Event()
        self._reading = asyncio.create_task(self._read(led))
        waiting = asyncio.create_task(led.wait())
        await asyncio.wait([waiting, self._reading], return_when=asyncio.FIRST_COMPLETED)
        if not led.is_set():
            raise SystemExit("`dwell dev` did not start")
        return self

    async def _read(self, led: asyncio.Event) -> None:
        assert self._process.stdout
        async for line in self._process.stdout:
            words = line.decode().split()
            if len(words) == 6 and words[0].isdigit():
                self.amqp[words[0]] = words[2]
                self.processes[words[0]] = int(words[4])
            elif line.startswith(b"export DWELL_SERVER="):
                self._servers = words[1].split("=")[1]
            elif found := re.match(rb"node (\d+) leads", line):
                self.leaders.append(found[1].decode())
                led.set()

    def url(self, role: str) -> str:
        """Returns the AMQP URL of the leader or of a follower."""
        address = next(address for node, address in self.amqp.items() if (node == self.leaders[-1]) == (role == "leader"))
        return f"amqp://guest:guest@{address}/%2F"

    def kill_leader(self) -> None:
        """Kills the leader with SIGKILL. `dwell dev` restarts it after a few seconds."""
        os.kill(self.processes[self.leaders[-1]], signal.SIGKILL)

    def cli(self, *arguments: str) -> list[dict]:
        """Runs a `dwell` command against the cluster, and returns the JSON values that it prints."""
        command = [self._dwell, "--server", self._servers, "--output", "json", *arguments]
        printed = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
        return [json.loads(line) for line in printed.splitlines()]

    def left(self) -> int:
        """Returns the number of messages left in all queues."""
        queues = self.cli("queue", "list")
        return sum(queue["counts"][state] for queue in queues for state in ("ready", "scheduled", "leased"))

    async def __aexit__(self, *error: object) -> None:
        self._process.terminate()
        await self._process.wait()
        await self._reading
