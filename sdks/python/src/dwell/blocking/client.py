"""The client, which provides access to queues, exchanges, schedules, calendars and users."""

import atexit
import contextlib
import functools
import inspect
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import Self

from dwell import aio
from dwell.blocking.calendar import Calendar
from dwell.blocking.exchange import Exchange
from dwell.blocking.loop import LOOP, blocking, blocking_iterator
from dwell.blocking.policy import Policy
from dwell.blocking.queue import Queue
from dwell.blocking.schedule import Schedule
from dwell.blocking.transaction import Transaction
from dwell.blocking.user import User
from dwell.wire.session import Session

_ASYNC_CLIENTS: weakref.WeakSet[Session] = weakref.WeakSet()
"""The sessions to close at exit.

Sessions are tracked instead of clients because a queue handle can outlive its client.
"""


@atexit.register
def _close_all() -> None:
    """Closes open sessions at exit, which requeues unprocessed messages and sends pending acknowledgements."""
    # If the event loop thread never started, there is nothing to close. Do not start the thread now, because Python
    # cannot start threads during shutdown.
    if LOOP.is_running:
        # The stack closes every session, even if one of them fails.
        with contextlib.ExitStack() as stack:
            for session in list(_ASYNC_CLIENTS):
                stack.callback(LOOP.run, session.close())


class Client:
    """A thread-safe client for one namespace. Use `connect` to create it. The connection is opened on first use."""

    def __init__(self, inner: aio.Client) -> None:
        self._inner = inner

    def queue(self, name: str) -> Queue:
        """Returns a handle to the named queue without contacting the server."""
        return Queue(self._inner.queue(name))

    def exchange(self, name: str) -> Exchange:
        """Returns a handle to the named exchange without contacting the server."""
        return Exchange(self._inner.exchange(name))

    def schedule(self, name: str) -> Schedule:
        """Returns a handle to the named schedule without contacting the server."""
        return Schedule(self._inner.schedule(name))

    def calendar(self, name: str) -> Calendar:
        """Returns a handle to the named calendar without contacting the server."""
        return Calendar(self._inner.calendar(name))

    def policy(self, name: str, *, operator: bool = False) -> Policy:
        """Returns a handle to the named policy or operator policy without contacting the server."""
        return Policy(self._inner.policy(name, operator=operator))

    def user(self, name: str) -> User:
        """Returns a handle to the named user without contacting the server."""
        return User(self._inner.user(name))

    def transaction(self) -> Transaction:
        """Returns a transaction that acknowledges and publishes atomically at the end of a `with` block."""
        return Transaction(self._inner.transaction())

    queues = blocking_iterator(aio.Client.queues)
    exchanges = blocking_iterator(aio.Client.exchanges)
    schedules = blocking_iterator(aio.Client.schedules)
    calendars = blocking_iterator(aio.Client.calendars)
    users = blocking_iterator(aio.Client.users)
    policies = blocking_iterator(aio.Client.policies)
    search = blocking(aio.Client.search)
    error_groups = blocking(aio.Client.error_groups)
    recall_matching = blocking(aio.Client.recall_matching)
    reschedule_matching = blocking(aio.Client.reschedule_matching)
    expire_matching = blocking(aio.Client.expire_matching)
    retry_matching = blocking(aio.Client.retry_matching)
    timeline = blocking(aio.Client.timeline)
    default_queue_type = blocking(aio.Client.default_queue_type)
    set_default_queue_type = blocking(aio.Client.set_default_queue_type)
    close = blocking(aio.Client.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


def _with_signature_of[**Parameters](connect: Callable[Parameters, aio.Client]) -> Callable[Parameters, Client]:
    @functools.wraps(connect)
    def connecting(*arguments: Parameters.args, **named: Parameters.kwargs) -> Client:
        inner = connect(*arguments, **named)
        _ASYNC_CLIENTS.add(inner.session)
        return Client(inner)

    connecting.__signature__ = inspect.signature(connect).replace(return_annotation=Client)  # type: ignore[attr-defined]
    return connecting


connect = _with_signature_of(aio.connect)
