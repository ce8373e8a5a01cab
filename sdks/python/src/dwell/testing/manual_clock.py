"""A single node whose clock the test controls."""

import asyncio
import itertools
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from typing import Any, Self

from google.protobuf.message import Message

from dwell.aio.worker import Worker
from dwell.blocking.client import Client, connect
from dwell.blocking.loop import LOOP, LoopThread
from dwell.errors import DwellError
from dwell.forks import after_fork
from dwell.options import Options
from dwell.testing.advance import Advance
from dwell.testing.process import environment, exported, run_server
from dwell.times import Duration, epoch_milliseconds, from_epoch_milliseconds
from dwell.v1.cluster_pb2 import GetClusterStatusRequest
from dwell.v1.methods import CREATE_NAMESPACE, DELETE_NAMESPACE, GET_CLUSTER_STATUS
from dwell.v1.namespaces_pb2 import CreateNamespaceRequest, DeleteNamespaceRequest
from dwell.wire.cluster import Idempotency
from dwell.wire.method import Method

_HANDLER_LOOP = LoopThread()
"""The event loop for the asynchronous handlers of blocking tests.

It outlives each advance, because handlers may keep connections that are bound to it. It is not the blocking clients'
loop, so handlers can also use those.
"""
after_fork(_HANDLER_LOOP.reset_after_fork)


class TestServer:
    """A context manager that runs `dwell test-server`: a real node whose clock stays paused until you `advance` it.

    Inside the `with` block, the `DWELL_*` environment variables point to the server, so `dwell.connect()` needs no
    arguments. The clock starts at `now`, which must be in the years 2020 to 9999, or else at the system time.

    If the server fails to start, raises a `DwellError` that includes the server's output.
    """

    __test__ = False  # pytest would otherwise collect this class because of its name.

    def __init__(self, *, now: datetime | None = None) -> None:
        self._options = [] if now is None else [f"--start-at={epoch_milliseconds(now, 'now')}"]
        self._numbers = itertools.count(1)
        self._clients: list[Client] = []
        """One client per open namespace, with the current namespace last."""
        self.address = ""
        """The server's address, as `host:port`. Empty until the server has started."""
        self.aio = AsyncTestServer(self)
        """The API for asynchronous tests: `await server.aio.advance(...)`."""

    def __enter__(self) -> Self:
        with ExitStack() as held:
            held.enter_context(self.running())
            held.enter_context(environment({"DWELL_SERVER": self.address}))
            self._held = held.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._held.close()

    @contextmanager
    def running(self) -> Iterator[Self]:
        """Runs the server without changing the environment. Use it with `namespace` to share a server between tests."""
        with run_server(["test-server", *self._options], ready="export ") as output, ExitStack() as held:
            self.address = exported(output)["DWELL_SERVER"]
            with environment({"DWELL_SERVER": self.address}):
                held.enter_context(self._connected())
            yield self

    @contextmanager
    def namespace(self) -> Iterator[str]:
        """Creates an empty namespace for the duration of the block, and yields its name.

        Inside the block, `advance`, `now` and new clients use that namespace. It has its own clock, which earlier
        advances have not moved.
        """
        name = f"test-{next(self._numbers)}"
        self._call(CREATE_NAMESPACE, CreateNamespaceRequest(name=name), Idempotency.IDEMPOTENT_CREATE)
        try:
            with environment({"DWELL_SERVER": self.address, "DWELL_NAMESPACE": name}), self._connected():
                yield name
        finally:
            self._call(DELETE_NAMESPACE, DeleteNamespaceRequest(name=name), Idempotency.IDEMPOTENT)

    @property
    def now(self) -> datetime:
        """The time on the server's clock, in UTC. Base absolute times on it instead of on `datetime.now()`."""
        status = self._call(GET_CLUSTER_STATUS, GetClusterStatusRequest(), Idempotency.READ_ONLY)
        return from_epoch_milliseconds(status.clock.cluster_time_us // 1000)

    def advance(
        self,
        by: Duration,
        *,
        workers: Iterable[Worker[Any]] = (),
        outbox: str | None = None,
        outbox_schema: str | None = None,
        timeout: Duration = 60,
    ) -> None:
        """Lets time pass, and returns once everything that became due has happened.

        The clock stops at every due time on the way, including the start and the end. At each stop, the outbox is
        relayed, and the clock waits until the `workers` and all push queues have handled what is ready. A handler that
        raises fails its attempt as usual, and is retried as the clock moves on. `by` counts from the start of the
        call, so calls that overlap do not add up.

        - `workers`: the application's workers, from `dwell.worker` or `dwell.aio.worker`. They run only during this
          call. Asynchronous handlers run on a background event loop; an asynchronous test should use `aio.advance`.
        - `outbox`: the URL of a PostgreSQL database in which `dwell outbox init --apply` has run. Rows that an earlier
          test left there are relayed too, so truncate the table between tests.
        - `outbox_schema`: the outbox's schema, if it is not `dwell`.
        - `timeout`: the real time that one stop may take.

        Raises `InvalidArgument` if `by` is negative or `outbox` is empty. Raises `DwellError` if a worker's queue does not
        exist, an outbox row fails or lacks its queue, or a stop exceeds `timeout`. An error that stops a worker is raised
        unchanged. After an error, the clock stays at the stop that it had reached.
        """
        Advance(self._client_options(), by, workers, outbox, outbox_schema, timeout).run(_HANDLER_LOOP.loop())

    @contextmanager
    def _connected(self) -> Iterator[None]:
        with connect(follow_leader=False) as client:
            self._clients.append(client)
            try:
                yield
            finally:
                self._clients.pop()

    def _client(self) -> Client:
        if not self._clients:
            raise DwellError("the test server is not running; use it in a `with` block")
        return self._clients[-1]

    def _client_options(self) -> Options:
        return self._client()._inner.session.options

    def _call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, idempotency: Idempotency
    ) -> Response:
        cluster = self._client()._inner.session.cluster
        return LOOP.run(cluster.call(method, request, idempotency)).response


class AsyncTestServer:
    """The asyncio API of a `TestServer`, available as its attribute `aio`."""

    def __init__(self, server: TestServer) -> None:
        self._server = server

    async def advance(
        self,
        by: Duration,
        *,
        workers: Iterable[Worker[Any]] = (),
        outbox: str | None = None,
        outbox_schema: str | None = None,
        timeout: Duration = 60,
    ) -> None:
        """Lets time pass without blocking the event loop. See `TestServer.advance`.

        Asynchronous handlers run on the caller's event loop, so they can use the test's connections. Push endpoints that
        are served on that loop can answer in the meantime.
        """
        advance = Advance(self._server._client_options(), by, workers, outbox, outbox_schema, timeout)
        try:
            await asyncio.to_thread(advance.run, asyncio.get_running_loop())
        except asyncio.CancelledError:
            advance.cancel()
            raise
