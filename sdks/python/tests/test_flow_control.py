import math
import time

import pytest

from dwell.v1.message_pb2 import Delivery
from dwell.wire.delivery_buffer import DeliveryBuffer
from dwell.wire.demand_window import DemandWindow
from dwell.wire.flow_control import FlowControl
from dwell.wire.leased import LeasedDelivery


def sent(flow: FlowControl, wanted: int) -> list[int | str]:
    requests = flow.requests(wanted, stopping=False)
    return [one.demand.count or ("pause" if one.credit.pause else "resume") for one in requests]


def test_demand_follows_the_waiting_callers() -> None:
    flow = FlowControl(10)
    flow.on_attach(round_trip_s=3600)
    flow.window.on_deliveries(100, time.monotonic())
    assert sent(flow, 3) == []
    flow.set_mode(True)
    assert (sent(flow, 3), sent(flow, 3)) == ([3], [])
    flow.on_deliveries(1, awaited=True)
    assert (sent(flow, 2), sent(flow, 3)) == ([], [1])
    flow.set_mode(True)
    assert sent(flow, 50) == [10]


@pytest.mark.parametrize(("rate", "round_trip_s", "demand"), [(1, 0.005, 1), (100, 0.005, 5), (100, 0.2, 44)])
def test_demand_covers_the_round_trip_but_not_a_pause(rate: int, round_trip_s: float, demand: int) -> None:
    flow = FlowControl(200)
    flow.set_mode(True)
    for number in range(1000):
        flow.window.on_deliveries(1, number / rate)
        flow.window.on_settling(number, number / rate)
        flow.window.on_settled(number, number / rate + round_trip_s)
    assert sent(flow, 100) == [demand]


def test_demand_grows_exponentially_while_it_is_met() -> None:
    window = DemandWindow(0.2)
    for number in range(11):
        window.on_deliveries(window.size, number * 0.2)
    assert window.size > 100


def test_unused_demand_pauses_the_consumer_until_the_next_poll() -> None:
    flow = FlowControl(10)
    flow.set_mode(True)
    assert (sent(flow, 1), flow.wait_min_s) == ([1], 0)
    flow.on_idle()
    assert sent(flow, 0) == ["pause"]
    assert flow.wait_min_s > 0
    assert sent(flow, 1) == ["resume"]


def test_late_delivery_lengthens_the_next_poll() -> None:
    flow = FlowControl(10)
    flow.set_mode(True)
    before = flow.wait_min_s
    flow.on_deliveries(1, awaited=False)
    assert flow.wait_min_s > before


def test_prefetched_message_is_withheld_while_the_session_may_have_expired() -> None:
    buffer = DeliveryBuffer(lambda: None)
    buffer.put(LeasedDelivery(Delivery(token=1)))
    buffer.renew(time.monotonic())
    assert buffer.take() is None
    buffer.renew(math.inf)
    assert buffer.take()


def test_delivery_is_kept_for_a_thread_that_has_just_stopped_waiting() -> None:
    buffer = DeliveryBuffer(lambda: None)
    with buffer.reserve():
        buffer.put(LeasedDelivery(Delivery(token=1)))
        buffer.wait_blocking(0)
        assert buffer.surplus == 0
    assert buffer.surplus == 1
