"""The ordering of publishes after cancelled calls that are still in flight."""

from __future__ import annotations

import asyncio
import time

from dwell.errors import Unavailable


class PublishFence:
    """The attempts in flight that carry a cancelled call.

    A batch continues for its other calls. Publishes wait for it, or a cancelled recall could remove a message that its
    caller publishes next.
    """

    def __init__(self) -> None:
        self._attempts: set[asyncio.Future[None]] = set()

    def add(self, attempt: asyncio.Future[None]) -> None:
        """Makes later publishes wait until `attempt` is done."""
        if attempt not in self._attempts:
            self._attempts.add(attempt)
            attempt.add_done_callback(self._attempts.discard)

    async def wait(self, deadline: float) -> None:
        """Waits for the attempts added so far. Raises `Unavailable` at `deadline`, a `time.monotonic` value."""
        if not self._attempts:
            return
        _, pending = await asyncio.wait(list(self._attempts), timeout=deadline - time.monotonic())
        if pending:
            raise Unavailable("the publish timed out behind a cancelled recall or reschedule")
