"""The ordering of publishes after cancelled mutations that may still take effect."""

import asyncio
import time

from dwell.errors import Unavailable


class PublishFence:
    """The unanswered batches that carry or withdraw a cancelled call.

    An attempt that has failed can still reach the log. Only the answer to a batch shows that its sequence numbers are
    used up. Publishes wait for that, or a cancelled recall could remove a message that its caller publishes next.
    """

    def __init__(self) -> None:
        self._batches: set[asyncio.Future[None]] = set()

    def add(self, batch: asyncio.Future[None]) -> None:
        """Makes later publishes wait until `batch` is done."""
        if batch not in self._batches:
            self._batches.add(batch)
            batch.add_done_callback(self._batches.discard)

    async def wait(self, deadline: float) -> None:
        """Waits for the batches added so far. Raises `Unavailable` at `deadline`, a `time.monotonic` value."""
        if not self._batches:
            return
        _, pending = await asyncio.wait(list(self._batches), timeout=deadline - time.monotonic())
        if pending:
            raise Unavailable("the publish timed out behind a cancelled recall or reschedule")
