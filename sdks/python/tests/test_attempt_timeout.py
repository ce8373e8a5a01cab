"""Unit tests for the timeout of one attempt."""

from dwell.v1.messages_pb2 import PublishRequest, ReceiveRequest
from dwell.v1.methods import PUBLISH, RECEIVE
from dwell.wire.cluster import attempt_timeout_s


def publish(body_bytes: int) -> PublishRequest:
    request = PublishRequest()
    request.messages.add().message.body = bytes(body_bytes)
    return request


def test_only_a_call_that_is_small_in_both_directions_leaves_time_for_a_retry() -> None:
    assert attempt_timeout_s(PUBLISH, publish(100), 30) == 10
    assert attempt_timeout_s(PUBLISH, publish(100), 2) == 2
    assert attempt_timeout_s(PUBLISH, publish(1 << 20), 30) == 30
    assert attempt_timeout_s(RECEIVE, ReceiveRequest(), 30) == 30
