"""Batching of concurrent publishes to the same queue or exchange."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass

from dwell.errors import (
    DwellError,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
)
from dwell.tracing import trace
from dwell.v1 import messages_pb2
from dwell.v1.methods import PUBLISH
from dwell.wire.cluster import Cluster, Idempotency
from dwell.wire.fence import PublishFence
from dwell.wire.producers import ProducerPool

_BATCH_MESSAGES_MAX = 1000
"""The API's limit on messages per request."""
_BATCH_BYTES_MAX = 1024 * 1024
"""The maximum batch size. A larger message is sent in a request of its own."""
_BATCH_LIMIT_TTL_S = 60 * 60
"""How long the batch size limit stays reduced after the server rejects a batch as too expensive.

The reduction is temporary because the exchange's bindings may change. It lasts a long time because each rejected batch
wastes a producer ID, and the cluster retains the results for that ID for a day.
"""

_BATCH_WIDE_ERRORS = (NotFound, Unavailable, OutcomeUnknown, ResourceExhausted, Unauthenticated, PermissionDenied)
"""Errors that apply to a whole batch rather than to one of its messages."""


@dataclass(slots=True)
class _PendingMessage:
    message: messages_pb2.PublishMessage
    bytes: int
    deadline: float
    stored: asyncio.Future[messages_pb2.PublishResult]


class Publisher:
    """A publisher that keeps one batch in flight per destination while the next batch accumulates.

    This preserves message order and makes batches grow with load. The backlog is bounded because callers wait until
    their messages are stored.
    """

    def __init__(self, cluster: Cluster, producers: ProducerPool, fence: PublishFence) -> None:
        self._cluster = cluster
        self._producers = producers
        self._fence = fence
        self._lanes: dict[tuple[str, str], deque[_PendingMessage]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._batch_limits: dict[str, tuple[int, float]] = {}
        """Temporary batch size limits and their expiry times, for exchanges that rejected a batch as too costly."""

    @property
    def is_idle(self) -> bool:
        """True if no publish is in flight."""
        return not self._lanes

    def publish(self, message: messages_pb2.PublishMessage) -> asyncio.Future[messages_pb2.PublishResult]:
        """Queues a message for publishing.

        The returned future completes when a majority of nodes have the message on disk, or when the publish fails.
        """
        trace(message.message.headers)
        # Messages for a named exchange are batched together, regardless of routing key. Messages for the default
        # exchange are batched per queue.
        exchange = message.exchange
        destination = (exchange, "" if exchange else message.routing_key)
        stored: asyncio.Future[messages_pb2.PublishResult] = asyncio.get_running_loop().create_future()
        deadline = time.monotonic() + self._cluster.timeout_s
        waiting = _PendingMessage(message, message.ByteSize(), deadline, stored)
        if (lane := self._lanes.get(destination)) is not None:
            lane.append(waiting)
        else:
            self._lanes[destination] = deque([waiting])
            task = asyncio.create_task(self._serve(destination))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return stored

    async def publish_all(self, messages: list[messages_pb2.PublishMessage]) -> list[messages_pb2.PublishResult]:
        """Publishes messages to one destination. Waits for all results, then raises the first error, if any."""
        answers = [self.publish(message) for message in messages]
        try:
            # Results arrive in order, so waiting for the last one is enough.
            await asyncio.wait(answers[-1:])
            return [answer.result() for answer in answers]
        finally:
            # Cancel unsent messages and suppress asyncio's warnings about unretrieved exceptions.
            for answer in answers:
                answer.cancel()

    async def _serve(self, destination: tuple[str, str]) -> None:
        lane = self._lanes[destination]
        try:
            while batch := _next_batch(lane, self._batch_limit(destination[0])):
                if batch := await self._pass_fence(batch):
                    await self._store(batch)
        finally:
            del self._lanes[destination]
            for waiting in lane:
                waiting.stored.cancel()

    async def _pass_fence(self, batch: list[_PendingMessage]) -> list[_PendingMessage]:
        """Waits for the fence, and returns the messages that are still to be sent."""
        try:
            await self._fence.wait(batch[-1].deadline)
        except DwellError as error:
            for waiting in batch:
                if not waiting.stored.done():
                    waiting.stored.set_exception(error)
        except BaseException:
            for waiting in batch:
                waiting.stored.cancel()
            raise
        return [waiting for waiting in batch if not waiting.stored.done()]

    def _batch_limit(self, exchange: str) -> int:
        messages, until = self._batch_limits.get(exchange, (0, 0.0))
        return messages if time.monotonic() < until else _BATCH_MESSAGES_MAX

    def _lower_batch_limit(self, exchange: str, messages: int) -> None:
        now = time.monotonic()
        self._batch_limits = {
            name: batch_limit for name, batch_limit in self._batch_limits.items() if now < batch_limit[1]
        }
        self._batch_limits[exchange] = (min(messages, self._batch_limit(exchange)), now + _BATCH_LIMIT_TTL_S)

    async def _store(self, batch: list[_PendingMessage]) -> None:
        messages = [waiting.message for waiting in batch]

        async def call(producer: messages_pb2.ProducerSequence) -> messages_pb2.PublishResponse:
            request = messages_pb2.PublishRequest(messages=messages, producer=producer)
            return (
                await self._cluster.call(PUBLISH, request, Idempotency.IDEMPOTENT, deadline=batch[-1].deadline)
            ).response

        try:
            results = (await self._producers.number(call)).results
        except DwellError as error:
            # The messages share their destination, but not their calendar.
            is_batch_wide = isinstance(error, _BATCH_WIDE_ERRORS) and error.reason != "CALENDAR_NOT_FOUND"
            if len(batch) > 1 and not is_batch_wide:
                # The batch was rejected because it is too large or contains an invalid message, so retry each half
                # separately.
                middle = len(batch) // 2
                if error.reason == "BATCH_TOO_LARGE":
                    self._lower_batch_limit(messages[0].exchange, middle)
                await self._store(batch[:middle])
                await self._store(batch[middle:])
                return
            for waiting in batch:
                if not waiting.stored.done():
                    waiting.stored.set_exception(error)
        except BaseException:
            for waiting in batch:
                waiting.stored.cancel()
            raise
        else:
            for waiting, result in zip(batch, results, strict=True):
                if not waiting.stored.done():
                    waiting.stored.set_result(result)


def _next_batch(lane: deque[_PendingMessage], messages_max: int) -> list[_PendingMessage]:
    batch: list[_PendingMessage] = []
    size = 0
    while lane and len(batch) < messages_max and (not batch or size + lane[0].bytes <= _BATCH_BYTES_MAX):
        waiting = lane.popleft()
        # Skip messages whose caller was cancelled.
        if not waiting.stored.done():
            batch.append(waiting)
            size += waiting.bytes
    return batch
