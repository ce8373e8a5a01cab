"""The client, which provides access to queues, exchanges, schedules, calendars and users."""

import os
from collections.abc import AsyncIterator
from datetime import datetime
from types import TracebackType
from typing import Any, Literal, Self

from dwell.aio.calendar import Calendar
from dwell.aio.exchange import Exchange
from dwell.aio.inventory import Inventory
from dwell.aio.policy import Policy
from dwell.aio.queue import Queue
from dwell.aio.schedule import Schedule
from dwell.aio.transaction import Transaction
from dwell.aio.user import User
from dwell.calendars import CalendarInfo, calendar_info
from dwell.enums import number
from dwell.exchanges import ExchangeInfo, exchange_info
from dwell.greenlets import reject_greenlets
from dwell.options import Options, options
from dwell.policies import PolicyInfo, policy_info
from dwell.schedules import ScheduleInfo, schedule_info
from dwell.settings import QueueInfo, queue_info
from dwell.timeline import CalendarUnit, Timeline, timeline_from_proto
from dwell.times import Duration, epoch_milliseconds, milliseconds
from dwell.users import UserInfo, user_info
from dwell.v1 import (
    calendars_pb2,
    exchanges_pb2,
    inventory_pb2,
    methods,
    policies_pb2,
    queues_pb2,
    schedules_pb2,
    users_pb2,
)
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session

_PAGE_SIZE = 1000


class Client(Inventory):
    """A client for one namespace, created by `connect`. It connects on first use and is bound to one event loop."""

    def __init__(self, options: Options) -> None:
        self.session = Session(options)
        """Internal state shared with objects such as `Queue` and `Exchange`. Not part of the public API."""
        super().__init__(self.session, None)

    def queue(self, name: str) -> Queue:
        """Returns a handle to the named queue without contacting the server."""
        return Queue(self.session, name)

    def exchange(self, name: str) -> Exchange:
        """Returns a handle to the named exchange without contacting the server."""
        return Exchange(self.session, name)

    def schedule(self, name: str) -> Schedule:
        """Returns a handle to the named schedule without contacting the server."""
        return Schedule(self.session, name)

    def calendar(self, name: str) -> Calendar:
        """Returns a handle to the named calendar without contacting the server."""
        return Calendar(self.session, name)

    def policy(self, name: str, *, operator: bool = False) -> Policy:
        """Returns a handle to the named policy or operator policy without contacting the server."""
        return Policy(self.session, name, operator=operator)

    def user(self, name: str) -> User:
        """Returns a handle to the named user without contacting the server."""
        return User(self.session, name)

    def transaction(self) -> Transaction:
        """Returns a transaction that acknowledges and publishes atomically at the end of an `async with` block."""
        return Transaction(self.session)

    async def queues(self, prefix: str = "") -> AsyncIterator[QueueInfo]:
        """Yields the queues whose names start with `prefix`, sorted by name."""
        request = queues_pb2.ListQueuesRequest(prefix=prefix, page_size=_PAGE_SIZE)
        async for page in self._pages(methods.LIST_QUEUES, request):
            for queue in page.queues:
                yield queue_info(queue)

    async def exchanges(self, prefix: str = "") -> AsyncIterator[ExchangeInfo]:
        """Yields the exchanges whose names start with `prefix`, sorted by name."""
        request = exchanges_pb2.ListExchangesRequest(prefix=prefix, page_size=_PAGE_SIZE)
        async for page in self._pages(methods.LIST_EXCHANGES, request):
            for exchange in page.exchanges:
                yield exchange_info(exchange)

    async def schedules(self, prefix: str = "") -> AsyncIterator[ScheduleInfo]:
        """Yields the schedules whose names start with `prefix`, sorted by name."""
        request = schedules_pb2.ListSchedulesRequest(prefix=prefix, page_size=_PAGE_SIZE)
        async for page in self._pages(methods.LIST_SCHEDULES, request):
            for schedule in page.schedules:
                yield schedule_info(schedule)

    async def calendars(self, prefix: str = "") -> AsyncIterator[CalendarInfo]:
        """Yields the calendars whose names start with `prefix`, sorted by name."""
        request = calendars_pb2.ListCalendarsRequest(prefix=prefix, page_size=_PAGE_SIZE)
        async for page in self._pages(methods.LIST_CALENDARS, request):
            for calendar in page.calendars:
                yield calendar_info(calendar)

    async def users(self) -> AsyncIterator[UserInfo]:
        """Yields all users, sorted by name, with their permissions in this namespace. Administrators only."""
        async for page in self._pages(methods.LIST_USERS, users_pb2.ListUsersRequest(page_size=_PAGE_SIZE)):
            for user in page.users:
                yield user_info(user, self.session.cluster.namespace)

    async def policies(self) -> AsyncIterator[PolicyInfo]:
        """Yields the regular policies and then the operator policies, each in order of precedence."""
        for policy in (await self._list_policies()).policies:
            yield policy_info(policy)

    async def timeline(
        self,
        span: Duration,
        *,
        queue: str | None = None,
        start: datetime | None = None,
        unit: CalendarUnit | None = None,
        time_zone: str = "UTC",
    ) -> Timeline:
        """Returns a histogram of the messages and schedules that are due within `span` of `start` (default: now).

        Covers the named `queue`, or else all queues that the user can list. The range is widened to at most 500
        buckets, each a whole `unit` in the IANA zone `time_zone`. The default unit depends on the span.

        Raises `NotFound` if the queue does not exist.
        """
        unit_number: Any = None if unit is None else number(inventory_pb2.CalendarUnit, unit, "unit")
        request = inventory_pb2.GetTimelineRequest(
            queue=queue or "",
            from_ms=None if start is None else epoch_milliseconds(start, "start"),
            span_ms=milliseconds(span, "span"),
            unit=unit_number,
            time_zone=time_zone,
        )
        result = await self.session.cluster.call(methods.GET_TIMELINE, request, Idempotency.READ_ONLY)
        return timeline_from_proto(result.response)

    async def default_queue_type(self) -> Literal["classic", "quorum"]:
        """Returns the type of durable AMQP queues that are declared without `x-queue-type`."""
        response = await self._list_policies()
        return "quorum" if response.default_queue_type == queues_pb2.QUEUE_TYPE_QUORUM else "classic"

    async def set_default_queue_type(self, queue_type: Literal["classic", "quorum"]) -> None:
        """Sets the type of durable AMQP queues that are later declared without `x-queue-type`. Administrators only."""
        value: Any = number(queues_pb2.QueueType, queue_type, "queue_type")
        request = policies_pb2.SetDefaultQueueTypeRequest(queue_type=value)
        await self.session.cluster.call(methods.SET_DEFAULT_QUEUE_TYPE, request, Idempotency.IDEMPOTENT)

    async def _list_policies(self) -> policies_pb2.ListPoliciesResponse:
        request = policies_pb2.ListPoliciesRequest()
        return (await self.session.cluster.call(methods.LIST_POLICIES, request, Idempotency.READ_ONLY)).response

    async def _pages(self, method: Any, request: Any) -> AsyncIterator[Any]:
        while True:
            page = (await self.session.cluster.call(method, request, Idempotency.READ_ONLY)).response
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def close(self) -> None:
        """Waits for pending acks and nacks, requeues the consumers' remaining messages, and closes all connections."""
        await self.session.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


def connect(
    *servers: str,
    namespace: str | None = None,
    user: str | None = None,
    password: str | None = None,
    token_file: str | os.PathLike[str] | None = None,
    tls_ca: str | os.PathLike[str] | None = None,
    tls_certificate: str | os.PathLike[str] | None = None,
    tls_key: str | os.PathLike[str] | None = None,
    login_without_tls: bool | None = None,
    follow_leader: bool = True,
    timeout: Duration = 30,
) -> Client:
    """Returns a client for a cluster. `servers` lists one or more of its nodes as `host:port`.

    Omitted arguments are read from the same environment variables as the CLI: `DWELL_SERVER` (comma-separated; default
    127.0.0.1:7600), `DWELL_USER` with `DWELL_PASSWORD` or `DWELL_PASSWORD_FILE`, `DWELL_TOKEN_FILE`, `DWELL_TLS_CA`,
    `DWELL_TLS_CERTIFICATE`, `DWELL_TLS_KEY`, `DWELL_LOGIN_WITHOUT_TLS` and `DWELL_NAMESPACE`.

    - `namespace`: the namespace to use, or `default` if omitted. Calls raise `NotFound` if it does not exist.
    - `token_file`: a file that contains a JWT. A renewed token is picked up automatically.
    - `tls_ca`: a PEM file of CA certificates for verifying the nodes. Enables TLS. To use the system's trusted CAs
      instead, prefix a server with `https://`.
    - `tls_certificate`, `tls_key`: the PEM client certificate and key for mutual TLS.
    - `login_without_tls`: allow sending credentials to remote hosts in plain text. This is insecure.
    - `follow_leader`: connect to the leader in the background, and send calls directly to it once connected. If false,
      the client connects only to `servers`. Load balancers and forwarded ports work with either value.
    - `timeout`: how long calls are retried while no node is available. Workers and running consumers reconnect
      indefinitely.

    Raises `InvalidArgument` if an argument is missing or invalid, `OSError` if a file cannot be read, and
    `RuntimeError` under gevent or eventlet.
    """
    reject_greenlets()
    return Client(
        options(
            servers,
            namespace=namespace,
            user=user,
            password=password,
            token_file=token_file,
            tls_ca=tls_ca,
            tls_certificate=tls_certificate,
            tls_key=tls_key,
            login_without_tls=login_without_tls,
            follow_leader=follow_leader,
            timeout=timeout,
        )
    )
