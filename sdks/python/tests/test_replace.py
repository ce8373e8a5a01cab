from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest
from background import receive

import dwell
from dwell.testing import TestServer


@pytest.mark.parametrize(
    ("action", "outcome", "body", "hours"),
    [
        ("keep", "kept", "old", 1),
        ("replace", "replaced", "new", 2),
        ("replace_body", "replaced", "new", 1),
        ("replace_due_time", "rescheduled", "old", 2),
    ],
)
def test_conflict_leaves_one_message_and_reports_the_outcome(
    dwell_test_server: TestServer, queue: dwell.Queue, action: Any, outcome: str, body: str, hours: int
) -> None:
    assert queue.publish("old", id="a", delay="1h").conflict is None
    result = queue.publish("new", id="a", delay="2h", on_conflict=action)
    (stored,) = queue.get(id="a")
    assert result.conflict == dwell.ConflictResult(outcome, stored.due_at, capped=False)
    assert (stored.handle, stored.text()) == (result.handle, body)
    assert stored.due_at == dwell_test_server.now + timedelta(hours=hours)


def test_max_wait_bounds_a_debounce(dwell_test_server: TestServer, queue: dwell.Queue) -> None:
    deadline = dwell_test_server.now + timedelta(seconds=15)
    for body in ("first", "last"):
        result = queue.publish(body, id="a", delay="10s", on_conflict="replace", max_wait="15s")
        dwell_test_server.advance("8s")
    assert result.conflict == dwell.ConflictResult("replaced", deadline, capped=True)
    assert receive(queue).text() == "last"


def test_successor_waits_for_the_running_message(queue: dwell.Queue, client: dwell.Client) -> None:
    """BullMQ 6.9.0 runs the second job beside the first, or drops it."""
    queue.publish("old", id="a")
    running = receive(queue)
    with client.transaction() as transaction:
        transaction.publish(queue, "new", id="a", on_conflict="replace")
    assert [conflict.outcome for conflict in transaction.published[0].conflicts] == ["successor"]
    assert queue.receive() is None
    running.nack()
    assert [message.text() for message in queue.get(id="a")] == ["new"]


def test_eight_threads_updating_50_ids_leave_50_messages(queue: dwell.Queue) -> None:
    def update(thread: int) -> int:
        results = [queue.publish(thread, id=str(key), delay="1h", on_conflict="replace") for key in range(50)]
        return sum(result.conflicts[0].outcome == "inserted" for result in results)

    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(update, range(8))) == 50
    assert sorted(int(message.id) for message in queue.browse()) == list(range(50))


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"on_conflict": "keep"}, "`on_conflict` requires a message ID"),
        ({"id": "a", "on_conflict": True}, "`on_conflict` must be one of"),
        ({"id": "a", "on_conflict": "keep", "dedupe_id": "a"}, "dedupe_id"),
        ({"id": "a", "max_wait": "1m"}, "`max_wait` requires"),
        ({"id": "a", "on_conflict": "replace", "delay": "2m", "max_wait": "1m"}, "`max_wait` must be at least"),
    ],
)
def test_conflicting_options_store_nothing(queue: dwell.Queue, options: Any, error: str) -> None:
    with pytest.raises(dwell.InvalidArgument, match=error):
        queue.publish(b"", **options)
    assert queue.describe().totals.published == 0
