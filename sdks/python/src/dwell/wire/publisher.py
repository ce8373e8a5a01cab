"""Publishing: what is on its way to one queue, or one exchange, at the same time travels together."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from dataclasses import dataclass

from dwell.errors import (
    DwellError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
)
from dwell.traces import trace
from dwell.v1 import messages_pb2
from dwell.wire.cluster import Cluster, Effect
from dwell.wire.methods import PUBLISH
from dwell.wire.producers import Producers

_BATCH_MESSAGES_MAX = 1000
"""By the API."""
_BATCH_BYTES_MAX = 1024 * 1024
"""A larger message goes by itself."""
_TOO_MUCH = "publish fewer at a time"
"""What servers say of a request that is too much work, whichever limit it is over."""
_PORTION_KEPT_S = 60 * 60
"""Bindings change. But not sooner: each refusal leaves a producer behind, whose outcomes the cluster keeps for a day."""

_SAME_FOR_EACH = (NotFound, Unavailable, OutcomeUnknown, ResourceExhausted, Unauthenticated, PermissionDenied)
"""Errors that no single message of a batch is to blame for."""


@dataclass(slots=True)
class _Waiting:
    message: messages_pb2.PublishMessage
    bytes: int
    deadline: float
    stored: asyncio.Future[messages_pb2.PublishResult]


class Publisher:
    """Sends one batch at a time to each destination, while the next one gathers: so messages keep their order, and batches
    are as large as the cluster is busy. What waits here has somebody who awaits it, and is bounded by that."""

    def __init__(self, cluster: Cluster, producers: Producers) -> None:
        self._cluster = cluster
        self._producers = producers
        self._lanes: dict[tuple[str, str], deque[_Waiting]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._portions: dict[str, tuple[int, float]] = {}
        """Of exchanges for which a batch was too much work: how many messages they get at a time, and until when."""

    @property
    def is_idle(self) -> bool:
        """Nothing is under way."""
        return not self._lanes

    def publish(self, message: messages_pb2.PublishMessage) -> asyncio.Future[messages_pb2.PublishResult]:
        """Answers when a majority of nodes has the message on disk, or says why it is not stored."""
        trace(message.message.headers)
        # An exchange takes all its keys together, the default one is as many destinations as there are queues.
        exchange = message.exchange
        destination = (exchange, "" if exchange else message.routing_key)
        stored: asyncio.Future[messages_pb2.PublishResult] = asyncio.get_running_loop().create_future()
        deadline = time.monotonic() + self._cluster.timeout_s
        waiting = _Waiting(message, message.ByteSize(), deadline, stored)
        if (lane := self._lanes.get(destination)) is not None:
            lane.append(waiting)
        else:
            self._lanes[destination] = deque([waiting])
            task = asyncio.create_task(self._serve(destination))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return stored

    async def publish_all(self, messages: list[messages_pb2.PublishMessage]) -> list[messages_pb2.PublishResult]:
        """For one destination. Errors: the first, when all have their answers."""
        answers = [self.publish(message) for message in messages]
        try:
            # They are answered in their order.
            await asyncio.wait(answers[-1:])
            return [answer.result() for answer in answers]
        finally:
            # Withdraws what still waits, and keeps Python from complaining of errors that nobody has looked at.
            for answer in answers:
                answer.cancel()

    async def _serve(self, destination: tuple[str, str]) -> None:
        lane = self._lanes[destination]
        try:
            while batch := _next_batch(lane, self._portion(destination[0])):
                await self._store(batch)
        finally:
            del self._lanes[destination]
            for waiting in lane:
                waiting.stored.cancel()

    def _portion(self, exchange: str) -> int:
        messages, until = self._portions.get(exchange, (0, 0.0))
        return messages if time.monotonic() < until else _BATCH_MESSAGES_MAX

    def _lower_portion(self, exchange: str, messages: int) -> None:
        now = time.monotonic()
        self._portions = {name: portion for name, portion in self._portions.items() if now < portion[1]}
        self._portions[exchange] = (min(messages, self._portion(exchange)), now + _PORTION_KEPT_S)

    async def _store(self, batch: list[_Waiting]) -> None:
        messages = [waiting.message for waiting in batch]

        async def call(producer: messages_pb2.ProducerSequence) -> messages_pb2.PublishResponse:
            request = messages_pb2.PublishRequest(messages=messages, producer=producer)
            return (await self._cluster.call(PUBLISH, request, Effect.SAME, deadline=batch[-1].deadline)).response

        try:
            results = (await self._producers.number(call)).results
        except DwellError as error:
            if len(batch) > 1 and not isinstance(error, _SAME_FOR_EACH):
                # One of the messages is to blame, or their number, and all were refused for it.
                middle = len(batch) // 2
                if isinstance(error, InvalidArgument) and _TOO_MUCH in str(error):
                    self._lower_portion(messages[0].exchange, middle)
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


def _next_batch(lane: deque[_Waiting], messages_max: int) -> list[_Waiting]:
    batch: list[_Waiting] = []
    size = 0
    while lane and len(batch) < messages_max and (not batch or size + lane[0].bytes <= _BATCH_BYTES_MAX):
        waiting = lane.popleft()
        # Who gave up awaiting it does not want it any more.
        if not waiting.stored.done():
            batch.append(waiting)
            size += waiting.bytes
    return batch
