"""Consuming a queue."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable
from types import TracebackType

from typing_extensions import Self

from dwell.aio.message import Message
from dwell.times import Duration, seconds
from dwell.wire.feed import Feed
from dwell.wire.session import Session
from dwell.wire.settlement import Lease, Settlement, Told


class Consumer:
    """Yields the messages of a queue as they come: `async for message in consumer`.

    What it holds stays leased to it for as long as it lives, however long the work takes. It comes back by itself when a
    node fails. It ends with the error that ended it: `NotFound` if there is no such queue, or it is deleted;
    `PermissionDenied`; `Unavailable` if no node could be reached for the client's `timeout`.
    """

    def __init__(self, session: Session, feed: Feed) -> None:
        self._session = session
        self._feed = feed
        self._tether = _Tether(feed)

    async def next(self, *, timeout: Duration | None = None) -> Message | None:
        """The next message; None if there is none within `timeout`, or after `stop` or `close`. Errors: what ended the
        consumer."""
        delivery = await self._feed.next(None if timeout is None else seconds(timeout))
        return Message(self._session, delivery, self._tether) if delivery else None

    def next_now(self) -> Message | None:
        """The next message, if one is here already. Any thread may ask."""
        delivery = self._feed.next_now()
        return Message(self._session, delivery, self._tether) if delivery else None

    def stop(self) -> None:
        """Nothing more comes, and what was not begun goes back untried. What was taken can still be settled."""
        self._feed.stop()

    async def close(self) -> None:
        """Finishes the settlements that are under way, and gives back all else that it holds. That is no attempt."""
        await self._feed.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message:
        if message := await self.next():
            return message
        raise StopAsyncIteration

    async def __aenter__(self) -> Self:
        await self._feed.attached()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    def __del__(self) -> None:
        # A loop that was left by `break` forgets its consumer: what was not begun is not to wait for that.
        self._tether.tell(self._feed.stop)


class _Tether:
    """Between a consumer's stream and those who need it: the consumer, and the messages that were taken from it. When all of
    them are gone, so is the stream."""

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._loop = asyncio.get_running_loop()

    def settle(self, lease: Lease, settlement: Settlement, told: Told) -> None:
        """See `Settler`."""
        self._feed.settle(lease, settlement, told)

    def settled_elsewhere(self, lease: Lease) -> None:
        """See `Settler`."""
        self._feed.settled_elsewhere(lease)

    def dropped(self, lease: Lease) -> None:
        """See `Settler`."""
        self.tell(lambda: self._feed.dropped(lease))

    def tell(self, what: Callable[[], None]) -> None:
        """From any thread: Python forgets objects where it likes."""
        if sys.is_finalizing():
            return
        with contextlib.suppress(RuntimeError):  # The loop is closed, and all is over.
            self._loop.call_soon_threadsafe(what)

    def __del__(self) -> None:
        self.tell(self._feed.abandon)
