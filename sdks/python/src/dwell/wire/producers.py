"""Numbers under which calls are done once, however often they are sent."""

from __future__ import annotations

import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from dwell.v1 import messages_pb2

_IDLE_MAX_S = 12 * 60 * 60
"""A producer that was not used for so long is not used again: servers forget it after 24 h."""
_KEPT_MAX = 64

T = TypeVar("T")


class Producers:
    """Each numbers its calls one after the other, so that there are as many as calls are under way at a time."""

    def __init__(self) -> None:
        self._idle: list[tuple[messages_pb2.ProducerSequence, float]] = []

    async def number(self, call: Callable[[messages_pb2.ProducerSequence], Awaitable[T]]) -> T:
        """Makes a call under the next number of a producer that nobody else uses."""
        with self.next() as producer:
            return await call(producer)

    @contextmanager
    def next(self) -> Iterator[messages_pb2.ProducerSequence]:
        """The same for the call in a block."""
        producer = self._take()
        producer.sequence += 1
        # After anything but an answer nobody knows whether the number is used: such a producer is left behind.
        yield producer
        if len(self._idle) < _KEPT_MAX:
            self._idle.append((producer, time.monotonic()))

    def _take(self) -> messages_pb2.ProducerSequence:
        if self._idle:
            producer, since = self._idle.pop()
            if time.monotonic() - since < _IDLE_MAX_S:
                return producer
            self._idle.clear()
        return messages_pb2.ProducerSequence(producer_id=uuid.uuid4().hex, sequence=0)
