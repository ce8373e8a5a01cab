from datetime import timedelta

import pytest

import dwell
from dwell.outgoing import outgoing
from dwell.testing import TestServer
from dwell.v1.messages_pb2 import PublishRequest
from dwell.v1.methods import PUBLISH
from dwell.wire.cluster import Idempotency


@pytest.mark.parametrize("dedupe_id", ["", "once"], ids=["sequence number", "dedupe ID"])
def test_expiry_before_due_time_is_refused_except_in_a_retry(
    dwell_test_server: TestServer, queue: dwell.Queue, dedupe_id: str
) -> None:
    deadline = dwell_test_server.now + timedelta(seconds=61)
    request = PublishRequest(messages=[outgoing("", queue.name, b"", delay=60, expires_at=deadline)])
    request.messages[0].dedupe_id = dedupe_id
    if not dedupe_id:
        request.producer.producer_id, request.producer.sequence = "p", 1
    for is_retry in (False, True):
        assert dwell_test_server._call(PUBLISH, request, Idempotency.IDEMPOTENT).results[0].duplicate == is_retry
        dwell_test_server.advance(1)
    with pytest.raises(dwell.InvalidArgument, match="must be after the due time"):
        queue.publish(b"", delay=60, expires_at=deadline)
