"""Producer IDs and sequence numbers, which make retries idempotent."""

import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from dwell.v1 import messages_pb2

_IDLE_MAX_S = 12 * 60 * 60
"""How long a producer ID may be idle before the client discards it. Servers expire producer IDs after 24 hours."""
_POOL_SIZE_MAX = 64


class ProducerPool:
    """A pool of producer IDs. Each ID is used by one request at a time, so the pool grows with concurrency."""

    def __init__(self) -> None:
        self._idle: list[tuple[messages_pb2.ProducerSequence, float]] = []

    async def number[T](self, call: Callable[[messages_pb2.ProducerSequence], Awaitable[T]]) -> T:
        """Reserves an idle producer and passes its next sequence number to `call`."""
        with self.next() as producer:
            return await call(producer)

    @contextmanager
    def next(self) -> Iterator[messages_pb2.ProducerSequence]:
        """Reserves a producer for the duration of the block and yields its next sequence number.

        A block that uses further numbers leaves the last one in the yielded value, or 0 to discard the producer.
        """
        producer = self._take()
        producer.sequence += 1
        # If the block raises, the sequence number may or may not have been used, so the producer is discarded.
        yield producer
        if producer.sequence and len(self._idle) < _POOL_SIZE_MAX:
            self._idle.append((producer, time.monotonic()))

    def _take(self) -> messages_pb2.ProducerSequence:
        if self._idle:
            producer, since = self._idle.pop()
            if time.monotonic() - since < _IDLE_MAX_S:
                return producer
            self._idle.clear()
        return messages_pb2.ProducerSequence(producer_id=uuid.uuid4().hex, sequence=0)
