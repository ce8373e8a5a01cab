"""Settlements that wait for their answer, and the requests that say them: many that wait together travel in few."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from dwell.errors import RESOURCE_EXHAUSTED, from_failure, is_transient
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.settlement import Lease, Settlement, Told, lease_lost

_LEASES_MAX = 10_000
"""In one request, by the API."""


@dataclass(slots=True)
class OpenSettlement:
    """A lease that is to end, and who waits for that."""

    lease: Lease
    settlement: Settlement
    told: Told
    perhaps_done: bool = False
    """It was sent on a stream that broke before the answer."""


class OpenSettlements:
    """All settlements of a consumer that have no answer. They are as many as it holds messages."""

    def __init__(self, ended: Callable[[Lease], None]) -> None:
        self._ended = ended
        self._waiting: list[OpenSettlement] = []
        self._sent: dict[int, list[OpenSettlement]] = {}
        self._last_request_id = 0

    def __bool__(self) -> bool:
        return bool(self._waiting or self._sent)

    def add(self, one: OpenSettlement) -> None:
        """To be sent with the next requests."""
        self._waiting.append(one)

    def requests(self) -> list[messages_pb2.ConsumeRequest]:
        """For all that waits: one for all that end alike. All count as sent from now on."""
        alike: dict[Settlement, list[OpenSettlement]] = defaultdict(list)
        for one in self._waiting:
            alike[one.settlement].append(one)
        self._waiting.clear()
        requests = []
        for settlement, batch in alike.items():
            for start in range(0, len(batch), _LEASES_MAX):
                self._last_request_id += 1
                part = self._sent[self._last_request_id] = batch[start : start + _LEASES_MAX]
                requests.append(_request(self._last_request_id, settlement, [one.lease for one in part]))
        return requests

    def settled(self, answer: messages_pb2.Settled) -> str | None:
        """Takes an answer. If it returns a reason, the stream is of no use, and all is to be sent again on another one."""
        batch = self._sent.get(answer.request_id, [])
        if answer.HasField("refused"):
            refused = answer.refused
            if is_transient(refused.code, refused.message) or refused.code == RESOURCE_EXHAUSTED:
                return refused.message
            for one in batch:
                self._finish(one, from_failure(refused))
        else:
            lost = {(lease.sequence, lease.token) for lease in answer.lost}
            for one in batch:
                if lost and one.lease in lost:
                    self._lose(one)
                else:
                    self._finish(one, None)
        self._sent.pop(answer.request_id, None)
        return None

    def stream_broke(self) -> None:
        """What was sent on it may or may not have been done, and is to be sent again, first."""
        sent = [one for batch in self._sent.values() for one in batch]
        for one in sent:
            one.perhaps_done = True
        self._sent.clear()
        self._waiting[:0] = sent

    def lost(self, leases: Iterable[message_pb2.Lease]) -> None:
        """The consumer came back, and does not hold these any more."""
        lost = {(lease.sequence, lease.token) for lease in leases}
        kept: list[OpenSettlement] = []
        for one in self._waiting:
            if one.lease in lost:
                self._lose(one)
            else:
                kept.append(one)
        self._waiting = kept

    def fail(self, error: Exception) -> None:
        """The consumer has ended: nothing more is sent."""
        for one in [one for batch in self._sent.values() for one in batch] + self._waiting:
            self._finish(one, error)
        self._sent.clear()
        self._waiting.clear()

    def _finish(self, one: OpenSettlement, error: Exception | None) -> None:
        self._ended(one.lease)
        one.told(error)

    def _lose(self, one: OpenSettlement) -> None:
        sequence, _ = one.lease
        self._finish(one, lease_lost(sequence, one.perhaps_done))


def _request(request_id: int, settlement: Settlement, leases: list[Lease]) -> messages_pb2.ConsumeRequest:
    if settlement.ack:
        request = messages_pb2.ConsumeRequest(ack=messages_pb2.SettleAck(request_id=request_id))
    else:
        nack = messages_pb2.SettleNack(
            request_id=request_id,
            delay_ms=settlement.delay_ms,
            reject=settlement.reject,
            reason=settlement.reason,
            untried=settlement.untried,
        )
        request = messages_pb2.ConsumeRequest(nack=nack)
    add = (request.ack if settlement.ack else request.nack).leases.add
    for sequence, token in leases:
        add(sequence=sequence, token=token)
    return request
