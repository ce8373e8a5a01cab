"""Streaming consumers."""

import asyncio
import contextlib
import sys
from collections.abc import Callable
from types import TracebackType
from typing import Self

from dwell.aio.message import Message
from dwell.times import Duration, seconds
from dwell.wire.session import Session
from dwell.wire.settlement import Completion, Lease, Settlement
from dwell.wire.subscription import Subscription


class Consumer:
    """An iterator over a queue's messages: `async for message in consumer`.

    Messages stay leased for as long as the consumer is alive, however long processing takes. The consumer reconnects
    after an outage of any length, and logs a warning in the meantime.

    Iteration raises `NotFound` if the queue is missing or deleted, `PermissionDenied` if the user cannot read it, and
    `Unavailable` if it cannot connect for the first time within the client's `timeout`.
    """

    def __init__(self, session: Session, subscription: Subscription) -> None:
        self._session = session
        self._subscription = subscription
        self._settler = _StreamSettler(subscription)

    @property
    def on_demand(self) -> bool:
        """True while the queue delivers on demand (see `Queue.consume`), so that nothing is prefetched."""
        return self._subscription.on_demand

    async def next(self, *, timeout: Duration | None = None) -> Message | None:
        """Returns the next message. Returns None if `timeout` elapses or the consumer is stopped or closed.

        If the consumer has failed, raises the error that caused the failure.

        If the queue delivers on demand (see `Queue.consume`), a very short `timeout` is extended to allow for a round
        trip to the server, normally to 100 ms.
        """
        delivery = await self._subscription.next(None if timeout is None else seconds(timeout, "timeout"))
        return Message(self._session, delivery, self._settler) if delivery else None

    def next_nowait(self) -> Message | None:
        """Returns the next prefetched message, or None if there is none. Thread-safe."""
        delivery = self._subscription.buffer.take()
        return Message(self._session, delivery, self._settler) if delivery else None

    def stop(self) -> None:
        """Stops deliveries and requeues prefetched messages without counting a delivery attempt.

        Messages already returned by `next` can still be settled.
        """
        self._subscription.stop()

    async def close(self) -> None:
        """Waits for pending acks and nacks, then requeues unsettled messages without counting a delivery attempt.

        Reconnects if necessary. Raises `OutcomeUnknown` if messages may still be leased after the client's `timeout`.
        """
        await self._subscription.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message:
        if message := await self.next():
            return message
        raise StopAsyncIteration

    async def __aenter__(self) -> Self:
        await self._subscription.attached()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    def __del__(self) -> None:
        # Leaving a loop with `break` drops the consumer without closing it, so requeue its prefetched messages.
        self._settler.call_soon(self._subscription.stop)


class _StreamSettler:
    """A reference to a stream, shared by a consumer and its messages.

    The stream is closed once the consumer and all of its messages have been garbage collected.
    """

    def __init__(self, subscription: Subscription) -> None:
        self._subscription = subscription
        self._loop = asyncio.get_running_loop()

    def settle(self, lease: Lease, settlement: Settlement, completion: Completion) -> None:
        """See `Settler`."""
        self._subscription.settle(lease, settlement, completion)

    def mark_settled(self, lease: Lease) -> None:
        """See `Settler`."""
        self._subscription.mark_settled(lease)

    def dropped(self, lease: Lease) -> None:
        """See `Settler`."""
        self.call_soon(lambda: self._subscription.dropped(lease))

    def call_soon(self, what: Callable[[], None]) -> None:
        """Schedules a callback on the event loop. Thread-safe, because finalizers can run on any thread."""
        if sys.is_finalizing():
            return
        with contextlib.suppress(RuntimeError):  # The event loop is already closed.
            self._loop.call_soon_threadsafe(what)

    def __del__(self) -> None:
        self.call_soon(self._subscription.abandon)
