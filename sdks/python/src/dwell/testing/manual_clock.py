"""A single node whose clock the test controls."""

import itertools
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from typing import Self

from google.protobuf.message import Message

from dwell.blocking.client import Client, connect
from dwell.blocking.loop import LOOP
from dwell.errors import DwellError
from dwell.testing.process import environment, exported, run_server
from dwell.times import Duration, epoch_milliseconds, from_epoch_milliseconds, milliseconds
from dwell.v1.cluster_pb2 import GetClusterStatusRequest
from dwell.v1.methods import ADVANCE_CLOCK, CREATE_NAMESPACE, DELETE_NAMESPACE, GET_CLUSTER_STATUS
from dwell.v1.namespaces_pb2 import CreateNamespaceRequest, DeleteNamespaceRequest
from dwell.v1.time_pb2 import AdvanceClockRequest
from dwell.wire.cluster import Idempotency
from dwell.wire.method import Method

_ADVANCE_TIMEOUT_S = 600
"""The time allowed for an advance, which takes one log entry per due time."""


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

    def advance(self, by: Duration) -> None:
        """Lets time pass, and returns once everything due has been released. Does not wait for workers.

        Schedules fire at each due time on the way, and messages, leases and deduplication windows expire in order.
        Raises `InvalidArgument` if `by` is negative or longer than 10 years.
        """
        request = AdvanceClockRequest(duration_ms=milliseconds(by, "by"))
        self._call(ADVANCE_CLOCK, request, Idempotency.NOT_IDEMPOTENT, _ADVANCE_TIMEOUT_S)

    @contextmanager
    def _connected(self) -> Iterator[None]:
        with connect(follow_leader=False) as client:
            self._clients.append(client)
            try:
                yield
            finally:
                self._clients.pop()

    def _call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, idempotency: Idempotency, extra_timeout_s: float = 0
    ) -> Response:
        if not self._clients:
            raise DwellError("the test server is not running; use it in a `with` block")
        cluster = self._clients[-1]._inner.session.cluster
        return LOOP.run(cluster.call(method, request, idempotency, extra_timeout_s=extra_timeout_s)).response
