from dwell.wire.pending_settlements import PendingSettlement, PendingSettlements
from dwell.wire.settlement import ACK, REQUEUE


def test_settlements_survive_disconnect_between_requests() -> None:
    waiting = PendingSettlements(lambda _: None)
    for sequence, settlement in enumerate([ACK, REQUEUE]):
        waiting.add(PendingSettlement((sequence, 1), settlement, lambda _: None))
    next(iter(waiting.requests()))
    waiting.on_disconnect()
    assert [request.WhichOneof("request") for request in waiting.requests()] == ["ack", "nack"]
