"""Batching of concurrent recalls and reschedules by message ID."""

import asyncio
import time
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message

from dwell.errors import DwellError
from dwell.v1 import inventory_pb2
from dwell.v1.methods import MUTATE_BATCH, RECALL, RESCHEDULE
from dwell.wire.cluster import CallResult, Cluster, Idempotency
from dwell.wire.failures import failed_retry
from dwell.wire.fence import BATCH_CALLS_MAX, PublishFence, SequenceRange
from dwell.wire.method import Method
from dwell.wire.producers import ProducerPool
from dwell.wire.status import from_failure

_TARGET_BYTES_MAX = 400
"""The maximum size of a batched call's target and calendar. It keeps a full batch within the API's size limit."""
_IN_FLIGHT_MAX = 4
"""The number of requests in flight at which calls wait and form a larger batch."""
_WAIT_STEP_S = 0.01
"""The time for which calls then wait, so that requests that are being retried do not hold them up.

Each unanswered batch beyond that number adds the same time. Batches therefore grow while the server is behind.
"""
_WAIT_MAX_S = 1.0
"""The longest time for which calls wait."""
_FIELDS = {RECALL.path: "recall", RESCHEDULE.path: "reschedule"}
"""The field of `BatchedMutation` for each method that can be batched."""


@dataclass(slots=True)
class _Call:
    field: str
    request: Any
    """The request. Once the call is in a batch, this is the copy that each attempt sends."""
    response: asyncio.Future[inventory_pb2.MutationResponse]
    batch: asyncio.Task[None] | None = None
    """The task that sends the call's batch, once it has started."""


class Mutator:
    """The sender of mutations. A call is sent at once if no other is in flight, and otherwise joins a batch."""

    def __init__(self, cluster: Cluster, producers: ProducerPool, fence: PublishFence) -> None:
        self._cluster = cluster
        self._producers = producers
        self._fence = fence
        self._in_flight = 0
        self._waiting: list[_Call] = []
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_idle(self) -> bool:
        """True if no call is waiting or in flight. Thread-safe."""
        # A call is counted as in flight before it leaves the list, so read the list first.
        return not self._waiting and not self._in_flight

    async def mutate(
        self, method: Method[Any, inventory_pb2.MutationResponse], request: Any
    ) -> inventory_pb2.MutationResponse:
        """Gives a request a producer sequence number, sends it, and returns its own response."""
        if self.is_idle or method.path not in _FIELDS or not _is_batchable(request):
            return await self._send_alone(method, request)

        loop = asyncio.get_running_loop()
        call = _Call(_FIELDS[method.path], request, loop.create_future())
        self._waiting.append(call)
        if not self._timer:
            self._timer = loop.call_later(self._wait_s(), self._flush)
        try:
            return await call.response
        except asyncio.CancelledError:
            # Withdraw the request, or a retry of its batch could change a message that the caller publishes next.
            call.request.ClearField("target")
            if call.batch:
                self._fence.add_batch(call.batch)
            raise

    def _wait_s(self) -> float:
        if self._in_flight < _IN_FLIGHT_MAX:
            return 0
        excess = max(len(self._tasks) - _IN_FLIGHT_MAX, 0)
        return min((1 + excess) * _WAIT_STEP_S, _WAIT_MAX_S)

    async def _send_alone(
        self, method: Method[Any, inventory_pb2.MutationResponse], request: Any
    ) -> inventory_pb2.MutationResponse:
        self._in_flight += 1
        try:
            with self._producers.next() as producer:
                request.producer.CopyFrom(producer)
                numbers = SequenceRange(producer.producer_id, producer.sequence, 1)
                return (await self._send(method, request, numbers)).response
        finally:
            self._finish_request()

    async def _send[Response: Message](
        self, method: Method[Any, Response], request: Any, numbers: SequenceRange
    ) -> CallResult[Response]:
        """Makes a call, and adds its numbers to the fence if it fails after an attempt that may still take effect."""
        deadline = time.monotonic() + self._cluster.timeout_s
        await self._fence.withdraw(deadline)

        uncertain = asyncio.Event()
        try:
            return await self._cluster.call(
                method, request, Idempotency.IDEMPOTENT, deadline=deadline, on_uncertain=uncertain.set
            )
        except BaseException:
            if uncertain.is_set():
                self._fence.add_unsettled(numbers)
            raise

    def _finish_request(self) -> None:
        self._in_flight -= 1
        if self._in_flight < _IN_FLIGHT_MAX:
            self._flush()

    def _flush(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None
        calls = [call for call in self._waiting if not call.response.done()]
        starts = range(0, len(calls), BATCH_CALLS_MAX)
        self._in_flight += len(starts)
        self._waiting.clear()

        for start in starts:
            task = asyncio.create_task(self._answer(calls[start : start + BATCH_CALLS_MAX]))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _answer(self, calls: list[_Call]) -> None:
        try:
            sent = await self._send_batch(calls)
            for call, result in zip(calls, sent.response.results, strict=True):
                if call.response.done():
                    continue
                if result.HasField("response"):
                    call.response.set_result(result.response)
                else:
                    refusal = from_failure(result.refused)
                    call.response.set_exception(failed_retry(refusal) if sent.repeated else refusal)
        except DwellError as error:
            for call in calls:
                if not call.response.done():
                    call.response.set_exception(error)
        finally:
            # Calls are left without a response only if this task was cancelled or has failed.
            for call in calls:
                call.response.cancel()
            self._finish_request()

    async def _send_batch(self, calls: list[_Call]) -> CallResult[inventory_pb2.MutateBatchResponse]:
        with self._producers.next() as producer:
            numbers = SequenceRange(producer.producer_id, producer.sequence, len(calls))
            batch = inventory_pb2.MutateBatchRequest()
            for sequence, call in enumerate(calls, producer.sequence):
                producer.sequence = sequence
                call.request.producer.CopyFrom(producer)
                call.request = getattr(batch.mutations.add(**{call.field: call.request}), call.field)
                call.batch = asyncio.current_task()

            sent = await self._send(MUTATE_BATCH, batch, numbers)
            # Unless the last request has succeeded, some numbers may be unused.
            if not sent.response.results[-1].HasField("response"):
                producer.sequence = 0
                if sent.repeated:
                    self._fence.add_unsettled(numbers)
            return sent


def _is_batchable(request: inventory_pb2.RecallRequest | inventory_pb2.RescheduleRequest) -> bool:
    target = request.target
    size = target.ByteSize()
    if isinstance(request, inventory_pb2.RescheduleRequest):
        size += request.time.calendar.ByteSize()
    return target.HasField("message_id") and not target.forget_history and size <= _TARGET_BYTES_MAX
