"""A delivery and its cancellation state, shared by a consumer stream and the application."""

import asyncio
import contextlib

from dwell.v1 import message_pb2
from dwell.wire.settlement import lease_of


class LeasedDelivery:
    """A delivery whose lease the server can end at any time. Only the event loop thread modifies it."""

    __slots__ = ("_cancelled", "cancel_reason", "delivery", "lease", "settling")

    def __init__(self, delivery: message_pb2.Delivery) -> None:
        self.delivery = delivery
        self.lease = lease_of(delivery)
        self.cancel_reason: str | None = None
        self.settling = False
        """True once the client has queued an ack, nack or reject."""
        # Created on first use, because few handlers wait for cancellation.
        self._cancelled: asyncio.Event | None = None

    def cancel(self, reason: str) -> None:
        """Records that the lease has ended, and wakes the callers of `wait_cancelled`."""
        self.cancel_reason = reason
        if self._cancelled:
            self._cancelled.set()

    def lose(self) -> None:
        """Cancels a lease that ended for an unknown reason, unless the client's own settlement may have ended it."""
        if not self.settling:
            self.cancel("lost")

    async def wait_cancelled(self, timeout_s: float | None) -> bool:
        """Waits for `cancel`. Returns False on timeout."""
        if self.cancel_reason is None:
            self._cancelled = self._cancelled or asyncio.Event()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._cancelled.wait(), timeout_s)
        return self.cancel_reason is not None
