"""The client: the way to everything else."""

from __future__ import annotations

import atexit
import functools
import weakref
from collections.abc import Callable
from types import TracebackType
from typing import ParamSpec

from typing_extensions import Self

from dwell import aio
from dwell.blocking.exchange import Exchange
from dwell.blocking.loop import LOOP, blocking, blocking_iterator
from dwell.blocking.queue import Queue
from dwell.blocking.schedule import Schedule
from dwell.blocking.transaction import Transaction
from dwell.blocking.user import User
from dwell.wire.session import Session

Parameters = ParamSpec("Parameters")

_BEHIND: weakref.WeakSet[Session] = weakref.WeakSet()
"""Not the clients: a program may keep a queue, and forget its client."""


@atexit.register
def _close_all() -> None:
    """What a program leaves open when it ends: others would wait for its messages, and get those again that are done."""
    # Without a call nothing is open, and Python starts no thread by now.
    if LOOP.is_running:
        for session in list(_BEHIND):
            LOOP.run(session.close())


class Client:
    """A client of one cluster, for any number of threads. Made by `connect`. Nothing is connected before the first call."""

    def __init__(self, behind: aio.Client) -> None:
        self._behind = behind

    def queue(self, name: str) -> Queue:
        """A queue by its name. Nothing is asked or made."""
        return Queue(self._behind.queue(name))

    def exchange(self, name: str) -> Exchange:
        """An exchange by its name. Nothing is asked or made."""
        return Exchange(self._behind.exchange(name))

    def schedule(self, name: str) -> Schedule:
        """A schedule by its name. Nothing is asked or made."""
        return Schedule(self._behind.schedule(name))

    def user(self, name: str) -> User:
        """A user by its name. Nothing is asked or made."""
        return User(self._behind.user(name))

    def transaction(self) -> Transaction:
        """Acknowledges and publishes at the end of a `with` block: all of it, or nothing."""
        return Transaction(self._behind.transaction())

    queues = blocking_iterator(aio.Client.queues)
    exchanges = blocking_iterator(aio.Client.exchanges)
    schedules = blocking_iterator(aio.Client.schedules)
    users = blocking_iterator(aio.Client.users)
    close = blocking(aio.Client.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


def _with_its_arguments(connect: Callable[Parameters, aio.Client]) -> Callable[Parameters, Client]:
    @functools.wraps(connect)
    def connecting(*arguments: Parameters.args, **named: Parameters.kwargs) -> Client:
        behind = connect(*arguments, **named)
        _BEHIND.add(behind.session)
        return Client(behind)

    return connecting


connect = _with_its_arguments(aio.connect)
