"""The ordering of publishes and mutations after abandoned mutations that may still take effect."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass

from dwell.errors import DwellError, NotFound, PermissionDenied, Unauthenticated, Unavailable
from dwell.v1 import inventory_pb2
from dwell.v1.methods import MUTATE_BATCH
from dwell.wire.cluster import Cluster, Idempotency
from dwell.wire.status import from_failure

BATCH_CALLS_MAX = 256
"""The API's limit on requests per batch."""
_NOT_WITHDRAWN = "the request was not sent, because an earlier mutation could not be withdrawn"


@dataclass(frozen=True, slots=True)
class SequenceRange:
    """The consecutive sequence numbers of one request or batch."""

    producer_id: str
    first: int
    count: int


class PublishFence:
    """The mutations that their callers have given up on, but that may still take effect.

    An attempt that has failed can still reach the log until its sequence number is used up. A publish first withdraws
    such numbers, or a delayed recall could remove its message. So does a mutation, which a delayed reschedule could
    undo. The fence therefore never holds more ranges than there were requests in flight.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._batches: set[asyncio.Future[None]] = set()
        self._unsettled: deque[SequenceRange] = deque()
        self._withdrawing = asyncio.Lock()
        """The lock that lets one caller withdraw for all. Only its holder removes ranges."""

    @property
    def is_blocking(self) -> bool:
        """True if a publish has to wait. Thread-safe."""
        # A batch adds its numbers before it is done, so read the batches first.
        return bool(self._batches or self._unsettled)

    def add_batch(self, batch: asyncio.Future[None]) -> None:
        """Makes later publishes wait for a batch that carries a cancelled call.

        Its numbers cannot be withdrawn while it is in flight, because other calls still need them.
        """
        if batch not in self._batches:
            self._batches.add(batch)
            batch.add_done_callback(self._batches.discard)

    def add_unsettled(self, numbers: SequenceRange) -> None:
        """Remembers the numbers of a request that has ended, but may still take effect."""
        self._unsettled.append(numbers)

    async def wait(self, deadline: float) -> None:
        """Waits until the mutations added so far cannot take effect. `deadline` is a `time.monotonic` value.

        Raises `Unavailable`, or a rejection that also applies to the publish. The numbers then stay for the next one.
        """
        if self._batches:
            _, pending = await asyncio.wait(list(self._batches), timeout=deadline - time.monotonic())
            if pending:
                raise Unavailable(f"{_NOT_WITHDRAWN} in time")
        await self.withdraw(deadline)

    async def withdraw(self, deadline: float) -> None:
        """Withdraws the unsettled numbers. Raises like `wait`."""
        if not self._unsettled:
            return
        try:
            async with asyncio.timeout(deadline - time.monotonic()), self._withdrawing:
                # Ranges that are added meanwhile must not hold up this caller.
                left = len(self._unsettled)
                while left > 0:
                    left -= await self._withdraw_oldest(deadline)
        except TimeoutError:
            raise Unavailable(f"{_NOT_WITHDRAWN} in time") from None
        except Unauthenticated, PermissionDenied, NotFound:
            raise
        except DwellError as error:
            raise Unavailable(f"{_NOT_WITHDRAWN}: {error}") from None

    async def _withdraw_oldest(self, deadline: float) -> int:
        """Withdraws the ranges that fit in one batch, and returns their count."""
        ranges: list[SequenceRange] = []
        room = BATCH_CALLS_MAX
        for numbers in self._unsettled:
            if numbers.count > room:
                break
            room -= numbers.count
            ranges.append(numbers)

        sent = await self._cluster.call(MUTATE_BATCH, _withdrawal(ranges), Idempotency.IDEMPOTENT, deadline=deadline)
        _check_permitted(sent.response)
        for _ in ranges:
            self._unsettled.popleft()
        return len(ranges)


def _withdrawal(ranges: list[SequenceRange]) -> inventory_pb2.MutateBatchRequest:
    """Returns the batch that withdraws `ranges`."""
    batch = inventory_pb2.MutateBatchRequest()
    for numbers in ranges:
        for sequence in range(numbers.first, numbers.first + numbers.count):
            producer = batch.mutations.add().recall.producer
            producer.producer_id = numbers.producer_id
            producer.sequence = sequence
    return batch


def _check_permitted(response: inventory_pb2.MutateBatchResponse) -> None:
    """Raises if the server has rejected the user. After any other result, the request can no longer take effect."""
    for result in response.results:
        error = from_failure(result.refused)
        if isinstance(error, Unauthenticated | PermissionDenied):
            raise error
