"""Checks that work timeouts, rate limits and concurrency limits apply where handlers start."""

from typing import Any

import pytest
from background import working

import dwell
from dwell.testing import TestServer

pytestmark = pytest.mark.usefixtures("dwell_test_server")


def waiting(queue: dwell.Queue) -> int:
    return queue.describe().ready


def test_work_timeout_starts_with_the_handler(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue
) -> None:
    queue.update(work_timeout="3s", attempts_max=2)
    queue.publish_all(range(6))
    with working(client, queue) as handlers:
        for number in range(6):
            message = handlers.started()
            assert (message.json(), message.attempt) == (number, 1)
            dwell_test_server.advance("1800ms")
            handlers.finish()
    assert queue.describe().totals.acknowledged == 6


def test_stuck_worker_receives_no_more_jobs(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue
) -> None:
    queue.update(work_timeout="500ms", attempts_max=3)
    queue.publish_all(range(10))
    with working(client, queue) as handlers:
        message = handlers.started()
        dwell_test_server.advance("1s")
        assert message.wait_cancelled()
        assert message.cancel_reason == "timed_out"
        dwell_test_server.advance("1m")
        assert sorted(stored.attempt for stored in queue.browse(state="ready")) == [0] * 9 + [1]


def test_worker_fetches_one_job_per_free_handler(client: dwell.Client, queue: dwell.Queue) -> None:
    queue.update(concurrency_max=10)
    queue.publish_all(range(10))
    with working(client, queue, concurrency=3) as handlers:
        assert {handlers.started().json() for _ in range(3)} == {0, 1, 2}
        assert waiting(queue) == 7


def test_jobs_that_are_due_together_start_at_the_rate_limit(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue
) -> None:
    """Celery 5.7.0 also starts 20 tasks with one ETA 0.5 s apart on an idle worker."""
    queue.update(rate_limit="2/s")
    queue.publish_all(range(20), delay="500ms")
    with working(client, queue, concurrency=20) as handlers:
        for number in range(20):
            dwell_test_server.advance("499ms")
            assert queue.describe().leased == number
            dwell_test_server.advance("1ms")
            assert handlers.started().json() == number


def test_unlimited_job_does_not_wait_behind_limited_jobs(client: dwell.Client, queue: dwell.Queue) -> None:
    """Celery 5.7.0 makes an unlimited task wait 7 s behind rate-limited tasks, although the process is idle."""
    queue.update(group_rate_limit="2/s")
    queue.publish_all(range(20), group="limited")
    with working(client, queue) as handlers:
        assert handlers.started().json() == 0
        handlers.finish()
        queue.publish("unlimited")
        assert handlers.started().text() == "unlimited"


def test_busy_worker_does_not_catch_up_in_a_burst(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue
) -> None:
    """Celery 5.7.0 starts 12 tasks within 30 ms under a limit of 2/s, after its process was busy for 11 s."""
    queue.update(rate_limit="2/s")
    queue.publish_all(range(21))
    with working(client, queue) as handlers:
        handlers.started()
        dwell_test_server.advance("11s")
        assert waiting(queue) == 20
        handlers.finish(21)
        handlers.started()
    assert (queue.describe().totals.acknowledged, waiting(queue)) == (2, 19)


def test_lower_limit_applies_to_the_backlog(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue
) -> None:
    """Celery 5.7.0 reports that the limit was lowered to 1/m, but runs the remaining tasks at 2/s."""
    queue.update(rate_limit="2/s")
    queue.publish_all(range(20))
    with working(client, queue, concurrency=20) as handlers:
        handlers.started()
        queue.update(rate_limit="1/m")
        dwell_test_server.advance("59s")
        assert waiting(queue) >= 18
        queue.update(rate_limit=None)
        assert {handlers.started().json() for _ in range(19)} == set(range(1, 20))


def test_new_limit_returns_prefetched_jobs(client: dwell.Client, queue: dwell.Queue) -> None:
    queue.publish_all(range(5))
    with working(client, queue) as handlers:
        handlers.started()
        queue.update(concurrency_max=1)
        while waiting(queue) < 4:
            pass
        assert [stored.attempt for stored in queue.browse()] == [0, 0, 0, 0, 1]


def test_polling_without_a_timeout_receives_messages(queue: dwell.Queue) -> None:
    queue.update(work_timeout="1m")
    queue.publish_all(range(3))
    with queue.consume() as consumer:
        for _ in range(3):
            while not (message := consumer.next(timeout=0)):
                pass
            assert message.attempt == 1
            message.ack()


def test_consumer_that_stopped_waiting_holds_no_message(queue: dwell.Queue) -> None:
    queue.update(work_timeout="1m")
    with queue.consume() as idle:
        assert idle.next(timeout=0) is None
        queue.publish(b"")
        with queue.consume() as other:
            assert next(other).attempt == 1


def test_always_prefetch_disables_on_demand_delivery(queue: dwell.Queue) -> None:
    queue.update(work_timeout="1m")
    queue.publish_all(range(3))
    with queue.consume(always_prefetch=True) as consumer, next(consumer):
        assert waiting(queue) == 0


def test_limits_are_declared(client: dwell.Client) -> None:
    queue = client.queue("limited").declare(
        rate_limit="10/5m", group_rate_limit=dwell.RateLimit(3, burst=2), group_concurrency_max=4, round_robin=True
    )
    settings = queue.describe().settings
    limits = [(one.count, one.interval_ms, one.burst) for one in (settings.rate_limit, settings.group_rate_limit)]
    assert limits == [(10, 300_000, 1), (3, 1000, 2)]
    assert (settings.group_concurrency_max, settings.round_robin) == (4, True)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("rate_limit", value) for value in (100, "100", "0/s", "1.5/s", "1/M", "1/ms", "1/32d")),
        ("group_rate_limit", dwell.RateLimit(1, burst=-1)),
        ("concurrency_max", -1),
        ("attempts_max", -1),
        ("attempts_max", True),
        ("lease_timeout", "99ms"),
        ("dedupe_window", "8d"),
        ("overflow", "spill"),
        ("backoff", dwell.linear(0)),
        ("history", "7d"),
        ("history", dwell.HistorySettings(bytes_max=1)),
    ],
)
def test_invalid_setting_is_named(queue: dwell.Queue, name: str, value: Any) -> None:
    with pytest.raises(dwell.InvalidArgument, match=f"^`{name}[.`]"):
        queue.update(**{name: value})
