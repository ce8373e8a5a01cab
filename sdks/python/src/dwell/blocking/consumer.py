"""Streaming consumers."""

import math
import time
from types import TracebackType
from typing import Self

from dwell import aio
from dwell.blocking.loop import LOOP, SIGNAL_POLL_INTERVAL_S, blocking, on_loop
from dwell.blocking.message import Message
from dwell.times import Duration, seconds


class Consumer:
    """An iterator over a queue's messages: `for message in consumer`.

    Messages stay leased while the consumer is alive, no matter how long processing takes. The consumer reconnects
    after an outage of any length, and logs a warning in the meantime.

    Iteration raises `NotFound` if the queue is missing or deleted, `PermissionDenied` if the user cannot read it, and
    `Unavailable` if it cannot connect for the first time within the client's `timeout`.
    """

    def __init__(self, inner: aio.Consumer) -> None:
        self._inner = inner

    def next(self, *, timeout: Duration | None = None) -> Message | None:
        """Returns the next message, or None after `timeout` or once the consumer is stopped or closed.

        Raises the consumer's error if it has failed.

        If the queue delivers on demand (see `Queue.consume`), a very short `timeout` is extended to allow for a round
        trip to the server, normally to 100 ms.
        """
        # Avoid a round trip to the event loop thread, which takes longer than processing a typical message.
        message = self._inner.next_nowait() or self._wait(math.inf if timeout is None else seconds(timeout, "timeout"))
        return Message(message) if message else None

    def _wait(self, timeout_s: float) -> aio.Message | None:
        subscription = self._inner._subscription
        deadline = subscription.deadline(timeout_s)
        with subscription.buffer.reserve():
            while not (subscription.buffer.closed or LOOP.is_current_thread):
                subscription.buffer.wait_blocking(min(deadline - time.monotonic(), SIGNAL_POLL_INTERVAL_S))
                if (message := self._inner.next_nowait()) or time.monotonic() >= deadline:
                    return message
        return LOOP.run(self._inner.next())

    stop = on_loop(aio.Consumer.stop)
    close = blocking(aio.Consumer.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Message:
        if message := self.next():
            return message
        raise StopIteration

    def __enter__(self) -> Self:
        LOOP.run(self._inner.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()
