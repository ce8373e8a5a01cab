import pytest
from background import working

import dwell


def test_revoked_job_is_dropped_from_the_prefetch_buffer(client: dwell.Client, queue: dwell.Queue) -> None:
    for name in "abc":
        queue.publish(b"", id=name)
    with working(client, queue) as handlers:
        running = handlers.started()
        assert queue.recall(id="b").outcome == "leased"
        for _ in range(2):
            result = queue.recall(id="b", revoke=True)
            assert (bool(result), result.outcome) == (False, "revoked")
        # Revocations arrive in order, so this one shows that the worker has seen the previous one.
        queue.recall(running, revoke=True)
        assert running.wait_cancelled()
        handlers.finish()
        assert handlers.started().id == "c"


@pytest.mark.parametrize("reason", ["recalled", "rescheduled", "expired", "lost"])
def test_running_handler_sees_the_cancellation(queue: dwell.Queue, reason: str) -> None:
    queue.publish(b"")
    with queue.consume() as consumer, next(consumer) as message:
        assert not message.wait_cancelled(0)
        match reason:
            case "recalled":
                assert queue.recall_matching(all=True, revoke=True).revoked == 1
            case "rescheduled":
                queue.reschedule(message, delay="1h", revoke=True)
            case "expired":
                queue.expire(message, revoke=True)
            case "lost":
                queue.delete()
        assert message.wait_cancelled()
        assert (message.cancelled, message.cancel_reason) == (True, reason)


def test_settled_message_is_not_cancelled(queue: dwell.Queue) -> None:
    queue.publish(b"")
    with queue.consume() as consumer:
        first = next(consumer)
        first.nack()
        next(consumer).ack()
    assert not first.cancelled
