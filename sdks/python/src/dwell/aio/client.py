"""The client: the way to everything else."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Any

from typing_extensions import Self

from dwell.aio.exchange import Exchange
from dwell.aio.queue import Queue
from dwell.aio.schedule import Schedule
from dwell.aio.transaction import Transaction
from dwell.aio.user import User
from dwell.exchanges import ExchangeInfo, exchange_info
from dwell.greenlets import refuse_greenlets
from dwell.options import Options, options
from dwell.schedules import ScheduleInfo, schedule_info
from dwell.settings import QueueInfo, queue_info
from dwell.times import Duration
from dwell.users import UserInfo, user_info
from dwell.v1 import exchanges_pb2, queues_pb2, schedules_pb2, users_pb2
from dwell.wire import methods
from dwell.wire.cluster import Effect
from dwell.wire.session import Session

_PAGE = 1000


class Client:
    """A client of one namespace, for one event loop. Made by `connect`. Nothing is connected before the first call."""

    def __init__(self, options: Options) -> None:
        self.session = Session(options)
        """What it shares with its queues and all else. Not for users: it may change at any time."""

    def queue(self, name: str) -> Queue:
        """A queue by its name. Nothing is asked or made."""
        return Queue(self.session, name)

    def exchange(self, name: str) -> Exchange:
        """An exchange by its name. Nothing is asked or made."""
        return Exchange(self.session, name)

    def schedule(self, name: str) -> Schedule:
        """A schedule by its name. Nothing is asked or made."""
        return Schedule(self.session, name)

    def user(self, name: str) -> User:
        """A user by its name. Nothing is asked or made."""
        return User(self.session, name)

    def transaction(self) -> Transaction:
        """Acknowledges and publishes at the end of an `async with` block: all of it, or nothing."""
        return Transaction(self.session)

    async def queues(self, prefix: str = "") -> AsyncIterator[QueueInfo]:
        """All queues whose names begin so, by name."""
        request = queues_pb2.ListQueuesRequest(prefix=prefix, page_size=_PAGE)
        async for page in self._pages(methods.LIST_QUEUES, request):
            for queue in page.queues:
                yield queue_info(queue)

    async def exchanges(self, prefix: str = "") -> AsyncIterator[ExchangeInfo]:
        """All exchanges whose names begin so, by name."""
        request = exchanges_pb2.ListExchangesRequest(prefix=prefix, page_size=_PAGE)
        async for page in self._pages(methods.LIST_EXCHANGES, request):
            for exchange in page.exchanges:
                yield exchange_info(exchange)

    async def schedules(self, prefix: str = "") -> AsyncIterator[ScheduleInfo]:
        """All schedules whose names begin so, by name."""
        request = schedules_pb2.ListSchedulesRequest(prefix=prefix, page_size=_PAGE)
        async for page in self._pages(methods.LIST_SCHEDULES, request):
            for schedule in page.schedules:
                yield schedule_info(schedule)

    async def users(self) -> AsyncIterator[UserInfo]:
        """All users of the cluster, by name, with what they may do in this namespace. For administrators."""
        async for page in self._pages(methods.LIST_USERS, users_pb2.ListUsersRequest(page_size=_PAGE)):
            for user in page.users:
                yield user_info(user, self.session.cluster.namespace)

    async def _pages(self, method: Any, request: Any) -> AsyncIterator[Any]:
        while True:
            page = (await self.session.cluster.call(method, request, Effect.NONE)).response
            yield page
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def close(self) -> None:
        """Finishes the settlements that are under way, gives back what consumers hold, and ends all else."""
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
    """A client of the cluster whose nodes, or some of them, are `servers` (`host:port`).

    What is not given is taken from the variables that the command line knows: `DWELL_SERVER` (several with commas between; else
    127.0.0.1:7600), `DWELL_USER` with `DWELL_PASSWORD` or `DWELL_PASSWORD_FILE`, `DWELL_TOKEN_FILE`, `DWELL_TLS_CA`,
    `DWELL_TLS_CERTIFICATE`, `DWELL_TLS_KEY`, `DWELL_LOGIN_WITHOUT_TLS`, `DWELL_NAMESPACE`.

    - `namespace`: whose queues, exchanges, schedules and permissions are meant; else `default`. If there is none of this name,
      calls raise `NotFound`.
    - `token_file`: holds a token (JWT), and is read again as it is renewed.
    - `tls_ca`: the authorities that signed the nodes' certificates, in PEM. It asks for TLS, as `https://` before a server
      does, which goes by the authorities that this machine trusts.
    - `tls_certificate`, `tls_key`: to show to nodes that want one, in PEM.
    - `login_without_tls`: send the login to other machines in plain text, for everybody on the way to read.
    - `follow_leader`: call the leader directly. Switch it off behind a load balancer, if the nodes' own addresses cannot be
      reached.
    - `timeout`: for how long a call is tried, and a consumer comes back, while no node serves.

    Errors: `InvalidArgument` names what is missing or wrong; `OSError` for a file that cannot be read; `RuntimeError` under
    gevent or eventlet.
    """
    refuse_greenlets()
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
