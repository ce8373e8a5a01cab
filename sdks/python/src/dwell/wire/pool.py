"""A connection pool that connects in the background and hands out only established connections.

An advertised address may not resolve, or may drop packets, as the address of a deleted pod does. Every node forwards
calls to the leader, so a call uses any established connection instead of waiting for a particular one.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import grpc.aio

from dwell.errors import DwellError, Unavailable
from dwell.options import Options
from dwell.wire.connections import Connection
from dwell.wire.directory import NodeDirectory
from dwell.wire.failures import Failure, describe
from dwell.wire.status import from_status

_WAIT_S = 1.0
"""The time that a caller waits for a connection before it checks its deadline. Connection attempts continue."""
_STAGGER_S = 0.1
"""The time after which the next address is tried in parallel with a pending attempt."""
_POLL_S = 0.025
_LEADER_HEAD_START_S = 0.05
_BACKOFF_INITIAL_S, _BACKOFF_MULTIPLIER, _BACKOFF_MAX_S = 0.01, 1.5, 1.0


@dataclass(frozen=True, slots=True)
class _Attempt:
    task: asyncio.Task[None]
    started_at: float


@dataclass(frozen=True, slots=True)
class _Backoff:
    error: Exception
    delay_s: float
    until: float


class ConnectionPool:
    """The connections of a client. Each address has at most one connection that accepts new calls."""

    def __init__(self, options: Options, directory: NodeDirectory) -> None:
        self._options = options
        self._directory = directory
        self._established: dict[str, Connection] = {}
        self._attempts: dict[str, _Attempt] = {}
        self._backoffs: dict[str, _Backoff] = {}
        self._in_flight: Counter[Connection] = Counter()
        self._closing: set[asyncio.Task[None]] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed = False

    def get_nowait(self) -> Connection | None:
        """Returns the preferred connection, or None if `get` must run to open a connection. Thread-safe."""
        if leader := self._directory.leader:
            if connection := self._established.get(leader):
                return connection if connection.is_connected else None
            if self._may_connect(leader):
                return None
        connection = self._best()
        return connection if connection and not self._directory.has_failed(connection.address) else None

    async def get(self, *, long_lived: bool = False) -> Connection:
        """Returns an established connection, to the leader if there is such a connection.

        A `long_lived` stream cannot switch to the leader later, so it gives a new connection attempt to the leader a
        head start of 50 ms.

        Raises `Failure` if no node is reachable, and `Unavailable` if the pool is closed. Raises `DwellError` if called
        from a different event loop than before, because grpcio channels are bound to one loop.
        """
        deadline = time.monotonic() + _WAIT_S
        while True:
            self._check_usable()
            if not (connection := self.get_nowait()):
                if self._options.login:
                    # Report an unreadable token file to this caller, instead of backing off from healthy nodes.
                    self._options.login()
                self._start_attempts()
                connection = self._best()
            leader = self._directory.leader or ""
            if connection and not (long_lived and self._is_connecting(leader, _LEADER_HEAD_START_S)):
                return connection
            if not connection and (not self._attempts or time.monotonic() >= deadline):
                raise self._error().with_traceback(None)
            tasks = [attempt.task for attempt in self._attempts.values()]
            await asyncio.wait(tasks, timeout=_POLL_S, return_when=asyncio.FIRST_COMPLETED)
            long_lived = long_lived and leader not in self._backoffs

    @contextlib.contextmanager
    def using(self, connection: Connection) -> Iterator[None]:
        """Keeps `connection` open inside the block, even if it is retired."""
        self._in_flight[connection] += 1
        try:
            yield
        finally:
            self._in_flight[connection] -= 1
            if not self._in_flight[connection]:
                del self._in_flight[connection]
                self._close_if_unused(connection)

    def retire(self, connection: Connection) -> None:
        """Stops handing out `connection`, and closes it once its calls have finished."""
        if self._established.get(connection.address) is connection:
            del self._established[connection.address]
            self._close_if_unused(connection)

    async def close(self) -> None:
        """Closes all connections and cancels in-flight calls."""
        self.closed = True
        tasks = [attempt.task for attempt in self._attempts.values()]
        for task in tasks:
            task.cancel()
        connections, self._established = {*self._established.values(), *self._in_flight}, {}
        for connection in connections:
            await connection.close()
        if pending := [*tasks, *self._closing]:
            await asyncio.wait(pending)

    def _check_usable(self) -> None:
        if self.closed:
            raise Unavailable("the client is closed")
        loop = asyncio.get_running_loop()
        if self._loop not in (None, loop):
            raise DwellError("this client belongs to another event loop; create a new client in each `asyncio.run`")
        self._loop = loop

    def _best(self) -> Connection | None:
        connections = map(self._established.get, self._directory.candidates())
        return next((connection for connection in connections if connection and connection.is_connected), None)

    def _error(self) -> Exception:
        # A seed's error is the most useful one, because the user chose that address.
        seeds = self._directory.seeds
        errors = (self._backoffs[seed].error for seed in seeds if seed in self._backoffs)
        return next(errors, Failure(f"{', '.join(seeds)}: timed out while connecting", sent=False))

    def _start_attempts(self) -> None:
        for connection in list(self._established.values()):
            if not connection.is_connected:
                self.retire(connection)
        if leader := self._directory.leader:
            self._start(leader)
        if (best := self._best()) and not self._directory.has_failed(best.address):
            return
        seeds = self._directory.seeds
        for address in sorted(self._directory.candidates(), key=lambda address: address not in seeds):
            # An attempt on an advertised address never delays a seed.
            ahead = seeds if address in seeds else self._attempts
            if not any(self._is_connecting(other, _STAGGER_S) for other in ahead):
                self._start(address)

    def _is_connecting(self, address: str, age_max_s: float) -> bool:
        attempt = self._attempts.get(address)
        return attempt is not None and time.monotonic() - attempt.started_at < age_max_s

    def _may_connect(self, address: str) -> bool:
        if address in self._established or address in self._attempts:
            return False
        backoff = self._backoffs.get(address)
        return backoff is None or time.monotonic() >= backoff.until

    def _start(self, address: str) -> None:
        if self._may_connect(address):
            self._attempts[address] = _Attempt(asyncio.create_task(self._connect(address)), time.monotonic())

    async def _connect(self, address: str) -> None:
        try:
            connection = Connection(address, self._options, self._directory)
            with self.using(connection):
                await connection.establish()
                self._established[address] = connection
            self._backoffs.pop(address, None)
        except grpc.aio.AioRpcError as error:
            tls = "has a certificate that `tls_ca` trusts" if self._options.tls else "does not require TLS (`tls_ca`)"
            hint = f". Check that a node is running at this address and {tls}, or set `DWELL_SERVER`"
            remedy = "" if from_status(error).reason else hint
            self._back_off(address, Failure(describe(address, error) + remedy, sent=False))
        except Exception as error:
            # `get` raises local errors in the caller's task.
            self._back_off(address, error)
        finally:
            del self._attempts[address]

    def _back_off(self, address: str, error: Exception) -> None:
        previous = self._backoffs.get(address)
        delay_s = min(previous.delay_s * _BACKOFF_MULTIPLIER, _BACKOFF_MAX_S) if previous else _BACKOFF_INITIAL_S
        known = self._directory.candidates()
        self._backoffs = {other: backoff for other, backoff in self._backoffs.items() if other in known}
        self._backoffs[address] = _Backoff(error, delay_s, time.monotonic() + delay_s)

    def _close_if_unused(self, connection: Connection) -> None:
        if self.closed or connection in self._in_flight or self._established.get(connection.address) is connection:
            return
        if self._loop and self._loop.is_running():
            task = self._loop.create_task(connection.close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
