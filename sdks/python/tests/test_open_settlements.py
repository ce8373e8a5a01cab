import asyncio

from dwell.v1 import message_pb2
from dwell.wire.open_settlements import OpenSettlement, OpenSettlements
from dwell.wire.settlement import ACK, GIVE_BACK


def test_no_settlement_is_forgotten_when_the_stream_breaks_between_two_requests() -> None:
    async def sent_again() -> list[str | None]:
        waiting = OpenSettlements()
        for sequence, settlement in enumerate([ACK, GIVE_BACK]):
            waiting.add(OpenSettlement(message_pb2.Lease(sequence=sequence), settlement, asyncio.Future()))
        next(iter(waiting.requests()))
        waiting.stream_broke()
        return [request.WhichOneof("request") for request in waiting.requests()]

    assert asyncio.run(sent_again()) == ["ack", "nack"]
