"""Sends acks, nacks and rejects for messages obtained with `receive`, using one unary call per message."""

import asyncio
from typing import Any

from dwell.v1 import message_pb2, messages_pb2
from dwell.v1.methods import ACK, NACK
from dwell.wire.cluster import Cluster, Idempotency
from dwell.wire.settlement import Completion, Lease, Settlement, lease_lost


class UnarySettler:
    """Sends acks, nacks and rejects for one queue.

    Pending calls are tracked in `in_flight`, so that the client can wait for them before it closes.
    """

    def __init__(self, cluster: Cluster, queue: str, in_flight: set[asyncio.Future[None]]) -> None:
        self._cluster = cluster
        self._queue = queue
        self._in_flight = in_flight

    def settle(self, lease: Lease, settlement: Settlement, completion: Completion) -> None:
        """Sends an ack, nack or reject in the background, and calls `completion` with the result."""
        sequence, token = lease

        async def settle() -> None:
            try:
                await self._settle(message_pb2.Lease(sequence=sequence, token=token), settlement)
            except Exception as error:
                completion(error)
            else:
                completion(None)

        settling = asyncio.create_task(settle())
        self._in_flight.add(settling)
        settling.add_done_callback(self._in_flight.discard)

    def mark_settled(self, lease: Lease) -> None:
        """Does nothing, because this class does not track leases."""

    def dropped(self, lease: Lease) -> None:
        """Does nothing, because the message is redelivered when its lease expires."""

    async def _settle(self, lease: message_pb2.Lease, settlement: Settlement) -> None:
        answer: Any
        if settlement.ack:
            ack = messages_pb2.AckRequest(queue=self._queue, leases=[lease])
            answer = await self._cluster.call(ACK, ack, Idempotency.IDEMPOTENT)
        else:
            nack = messages_pb2.NackRequest(queue=self._queue, leases=[lease], **settlement.nack_fields())
            answer = await self._cluster.call(NACK, nack, Idempotency.IDEMPOTENT)
        if answer.response.lost:
            raise lease_lost(lease.sequence, answer.repeated)
