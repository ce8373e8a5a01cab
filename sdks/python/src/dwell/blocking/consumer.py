"""Consuming a queue."""

from __future__ import annotations

import math
import time
from types import TracebackType

from typing_extensions import Self

from dwell import aio
from dwell.blocking.loop import LOOP, SIGNALS_S, blocking, plain
from dwell.blocking.message import Message
from dwell.times import Duration, seconds


class Consumer:
    """Yields the messages of a queue as they come: `for message in consumer`.

    What it holds stays leased to it for as long as it lives, however long the work takes. It comes back by itself when a
    node fails. It ends with the error that ended it: `NotFound` if there is no such queue, or it is deleted;
    `PermissionDenied`; `Unavailable` if no node could be reached for the client's `timeout`.
    """

    def __init__(self, behind: aio.Consumer) -> None:
        self._behind = behind

    def next(self, *, timeout: Duration | None = None) -> Message | None:
        """The next message; None if there is none within `timeout`, or after `stop` or `close`. Errors: what ended the
        consumer."""
        # To ask the loop's thread takes longer than most work does.
        message = self._behind.next_now() or self._wait(math.inf if timeout is None else seconds(timeout))
        return Message(message) if message else None

    def _wait(self, timeout_s: float) -> aio.Message | None:
        feed, deadline = self._behind._feed, time.monotonic() + timeout_s
        while not (feed.is_over or LOOP.is_here):
            feed.wait_here(min(deadline - time.monotonic(), SIGNALS_S))
            if (message := self._behind.next_now()) or time.monotonic() >= deadline:
                return message
        return LOOP.run(self._behind.next())

    stop = plain(aio.Consumer.stop)
    close = blocking(aio.Consumer.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Message:
        if message := self.next():
            return message
        raise StopIteration

    def __enter__(self) -> Self:
        LOOP.run(self._behind.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()
