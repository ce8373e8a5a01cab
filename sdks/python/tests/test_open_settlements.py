from dwell.wire.open_settlements import OpenSettlement, OpenSettlements
from dwell.wire.settlement import ACK, GIVE_BACK


def test_no_settlement_is_forgotten_when_the_stream_breaks_between_two_requests() -> None:
    waiting = OpenSettlements(lambda _: None)
    for sequence, settlement in enumerate([ACK, GIVE_BACK]):
        waiting.add(OpenSettlement((sequence, 1), settlement, lambda _: None))
    next(iter(waiting.requests()))
    waiting.stream_broke()
    assert [request.WhichOneof("request") for request in waiting.requests()] == ["ack", "nack"]
