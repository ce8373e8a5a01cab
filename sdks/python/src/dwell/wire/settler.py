"""Settling messages that no stream brought, each by a call of its own."""

from __future__ import annotations

import asyncio
from typing import Any

from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.cluster import Cluster, Effect
from dwell.wire.methods import ACK, NACK
from dwell.wire.settlement import Lease, Settlement, Told, lease_lost


class CallSettler:
    """Of one queue. What is under way stands in a set that its client looks at before it closes."""

    def __init__(self, cluster: Cluster, queue: str, under_way: set[asyncio.Future[None]]) -> None:
        self._cluster = cluster
        self._queue = queue
        self._under_way = under_way

    def settle(self, lease: Lease, settlement: Settlement, told: Told) -> None:
        """See `Settler`."""
        sequence, token = lease

        async def settle() -> None:
            try:
                await self._settle(message_pb2.Lease(sequence=sequence, token=token), settlement)
            except Exception as error:
                told(error)
            else:
                told(None)

        settling = asyncio.create_task(settle())
        self._under_way.add(settling)
        settling.add_done_callback(self._under_way.discard)

    def settled_elsewhere(self, lease: Lease) -> None:
        """Nobody keeps count of them here."""

    def dropped(self, lease: Lease) -> None:
        """It comes back by itself, when its time is over."""

    async def _settle(self, lease: message_pb2.Lease, settlement: Settlement) -> None:
        answer: Any
        if settlement.ack:
            ack = messages_pb2.AckRequest(queue=self._queue, leases=[lease])
            answer = await self._cluster.call(ACK, ack, Effect.SAME)
        else:
            nack = messages_pb2.NackRequest(
                queue=self._queue,
                leases=[lease],
                delay_ms=settlement.delay_ms,
                reject=settlement.reject,
                reason=settlement.reason,
                untried=settlement.untried,
            )
            answer = await self._cluster.call(NACK, nack, Effect.SAME)
        if answer.response.lost:
            raise lease_lost(lease.sequence, answer.repeated)
