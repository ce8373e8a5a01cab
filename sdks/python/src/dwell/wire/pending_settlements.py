"""Tracks and batches settlements (acks, nacks and rejects) until the server confirms them."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from dwell.errors import OutcomeUnknown, ResourceExhausted, Unavailable
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.settlement import Completion, Lease, Settlement, ignore_result, lease_lost
from dwell.wire.status import from_failure

_LEASES_MAX = 10_000
"""The API's limit on leases per request."""


@dataclass(slots=True)
class PendingSettlement:
    """An ack, nack or reject awaiting confirmation from the server. Includes the callback to run on completion."""

    lease: Lease
    settlement: Settlement
    completion: Completion
    maybe_applied: bool = False
    """True if the request was sent, but the stream disconnected before the response arrived."""
    queued_at: float = field(default_factory=time.monotonic)


class PendingSettlements:
    """A consumer's unconfirmed acks, nacks and rejects. Their number is bounded by the number of leased messages."""

    def __init__(self, ended: Callable[[Lease], None]) -> None:
        self._ended = ended
        self._waiting: list[PendingSettlement] = []
        self._sent: dict[int, list[PendingSettlement]] = {}
        self._last_request_id = 0

    def __bool__(self) -> bool:
        return bool(self._waiting or self._sent)

    def add(self, one: PendingSettlement) -> None:
        """Queues an ack, nack or reject for the next batch."""
        self._waiting.append(one)

    def time_out(self, timeout_s: float) -> None:
        """Releases the callers that have waited for `timeout_s`. Their requests are still sent after a reconnect."""
        queued_before = time.monotonic() - timeout_s
        for one in self._waiting:
            if one.queued_at <= queued_before and one.completion is not ignore_result:
                completion, one.completion = one.completion, ignore_result
                completion(OutcomeUnknown(f"no response within {timeout_s:g} s; the consumer is still reconnecting"))

    def requests(self) -> list[messages_pb2.ConsumeRequest]:
        """Batches the queued acks, nacks and rejects into requests, grouped by action, and marks them as sent."""
        alike: dict[Settlement, list[PendingSettlement]] = defaultdict(list)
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
        """Handles the server's response to a batch of acks, nacks or rejects.

        Returns an error message on a retryable failure. The caller must then reconnect and resend all pending requests.
        """
        batch = self._sent.get(answer.request_id, [])
        if answer.HasField("refused"):
            refused = answer.refused
            if isinstance(from_failure(refused), Unavailable | ResourceExhausted):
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

    def on_disconnect(self) -> None:
        """Marks the in-flight acks, nacks and rejects as possibly applied, and queues them to be resent first."""
        sent = [one for batch in self._sent.values() for one in batch]
        for one in sent:
            one.maybe_applied = True
        self._sent.clear()
        self._waiting[:0] = sent

    def lost(self, leases: Iterable[message_pb2.Lease]) -> None:
        """Fails the pending acks, nacks and rejects for leases that the server reported as lost after a reconnect."""
        lost = {(lease.sequence, lease.token) for lease in leases}
        kept: list[PendingSettlement] = []
        for one in self._waiting:
            if one.lease in lost:
                self._lose(one)
            else:
                kept.append(one)
        self._waiting = kept

    def fail(self, error: Exception) -> None:
        """Fails all pending acks, nacks and rejects with `error`. Called after the consumer has terminated."""
        for one in [one for batch in self._sent.values() for one in batch] + self._waiting:
            self._finish(one, error)
        self._sent.clear()
        self._waiting.clear()

    def _finish(self, one: PendingSettlement, error: Exception | None) -> None:
        self._ended(one.lease)
        one.completion(error)

    def _lose(self, one: PendingSettlement) -> None:
        sequence, _ = one.lease
        self._finish(one, lease_lost(sequence, one.maybe_applied))


def _request(request_id: int, settlement: Settlement, leases: list[Lease]) -> messages_pb2.ConsumeRequest:
    if settlement.ack:
        request = messages_pb2.ConsumeRequest(ack=messages_pb2.SettleAck(request_id=request_id))
    else:
        nack = messages_pb2.SettleNack(request_id=request_id, **settlement.nack_fields())
        request = messages_pb2.ConsumeRequest(nack=nack)
    add = (request.ack if settlement.ack else request.nack).leases.add
    for sequence, token in leases:
        add(sequence=sequence, token=token)
    return request
