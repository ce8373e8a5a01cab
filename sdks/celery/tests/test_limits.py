from typing import Any

import pytest
from kombu import Queue

import dwell
from conftest import SOON_S, eventually, take, worker
from dwell_celery.arguments import settings
from tasks import add, hourly, record, work_long_after_ack


def test_queue_arguments_set_limits_and_a_header_sets_the_group(client: dwell.Client) -> None:
    arguments = {
        "x-dwell-rate-limit": "100/s",
        "x-dwell-rate-burst": 5,
        "x-dwell-concurrency": 4,
        "x-dwell-group-rate-limit": "10/5m",
        "x-dwell-group-rate-burst": 3,
        "x-dwell-group-concurrency": 2,
        "x-dwell-round-robin": True,
    }
    add.apply_async((1, 2), queue=Queue("arguments", queue_arguments=arguments), headers={"x-dwell-group": 7})
    found = client.queue("arguments").describe().settings
    rates = [(rate.count, rate.interval_ms, rate.burst) for rate in (found.rate_limit, found.group_rate_limit)]
    assert rates == [(100, 1000, 5), (10, 300_000, 3)]
    assert (found.concurrency_max, found.group_concurrency_max, found.round_robin) == (4, 2, True)
    assert [message.group for message in client.queue("arguments").browse()] == ["7"]


def test_new_version_changes_a_limit_and_a_conflict_names_the_argument(client: dwell.Client) -> None:
    with add.app.connection_for_write() as connection:

        def declare(version: int, limit: int) -> None:
            arguments = {"x-dwell-version": version, "x-dwell-concurrency": limit}
            Queue("versioned", queue_arguments=arguments).declare(channel=connection.default_channel)

        declare(0, 3)
        with pytest.raises(dwell.AlreadyExists, match=r"`x-dwell-concurrency` 3, .* 5; .*`x-dwell-version` set to 1"):
            declare(0, 5)
        declare(1, 5)
        declare(0, 3)
    assert client.queue("versioned").describe().settings.concurrency_max == 5


def test_queue_declared_in_advance_keeps_its_settings(client: dwell.Client) -> None:
    queue = client.queue("in-advance").declare(priority_max=3)
    add.apply_async((1, 2), queue=queue.name)
    assert queue.describe().ready == 1


def test_any_setting_is_a_queue_argument() -> None:
    arguments = {"x-dwell-messages-max": 5, "x-dwell-work-timeout": 1500, "x-dwell-idle-ttl": "1h"}
    assert settings(arguments, auto_delete=False) == {"messages_max": 5, "work_timeout": 1.5, "idle_ttl": "1h"}


@pytest.mark.parametrize("header", ["x-delay", "x-dwell-delay", "x-dwell-dealy"])
def test_a_header_that_would_not_delay_the_task_is_refused(client: dwell.Client, header: str) -> None:
    with pytest.raises(dwell.InvalidArgument, match=header):
        add.apply_async((1, 2), queue="early", headers={header: 3_600_000})
    assert list(client.queue("early").browse()) == []


@pytest.mark.parametrize(
    ("argument", "value"),
    [
        ("x-dwell-rate-limit", "fast"),
        ("x-dwell-rate-limit", 100),
        ("x-dwell-rate-burst", 5),
        ("x-dwell-concurrency", -1),
        ("x-dwell-group-concurrency", 1.5),
        ("x-dwell-round-robin", "false"),
    ],
)
def test_invalid_limit_names_its_argument(argument: str, value: Any) -> None:
    with pytest.raises(dwell.InvalidArgument, match=argument):
        settings({argument: value}, auto_delete=False)


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_busy_worker_leaves_limited_tasks_in_the_broker(client: dwell.Client, records: dwell.Queue, pool: str) -> None:
    """Celery 5.7.0 on Redis collects rate-limited tasks while its pool is busy, and then starts them together."""
    name = f"limited-{pool}"
    queue = client.queue(name).declare(rate_limit="1000/s", work_timeout="1h")
    work_long_after_ack.apply_async((name,), queue=name)
    for number in range(3):
        record.apply_async((number,), queue=name)
    with worker("--pool", pool, "--concurrency", "1", "--hostname", f"{name}@test", queues=name):
        assert take(records, 1) == [name]
        info = queue.describe()
        assert (info.leased, info.ready) == (1, 3)
        client.queue(f"go-on-{name}").declare().publish(b"")
        assert take(records, 3) == [0, 1, 2]
        eventually(lambda: queue.describe().totals.acknowledged == 4)


def test_concurrency_limit_counts_running_tasks_without_acks_late(client: dwell.Client, records: dwell.Queue) -> None:
    client.queue("single").declare(concurrency_max=1)
    work_long_after_ack.apply_async(("single",), queue="single")
    record.apply_async(("second",), queue="single")
    with worker("--concurrency", "2", "--hostname", "single@test", queues="single,beside"):
        assert take(records, 1) == ["single"]
        record.apply_async(("beside",), queue="beside")
        assert take(records, 1) == ["beside"]
        client.queue("go-on-single").declare().publish(b"")
        assert take(records, 1) == ["second"]


def test_limited_backlog_blocks_nothing_and_follows_a_new_limit(client: dwell.Client) -> None:
    """Celery 5.7.0 on Redis delays unlimited tasks behind a limited backlog, which also keeps its old rate."""
    queue = client.queue("slow").declare(rate_limit="1/h")
    first, *backlog = (add.apply_async((1, 2), queue="slow") for _ in range(6))
    with worker("--concurrency", "1", "--hostname", "slow@test", queues="slow,unlimited"):
        assert first.get(timeout=SOON_S, interval=0.05) == 3
        for _ in range(2):
            hourly.apply_async(queue="unlimited")
        assert add.apply_async((3, 4), queue="unlimited").get(timeout=SOON_S, interval=0.05) == 7
        assert queue.describe().ready == 5
        queue.update(rate_limit="1000/s")
        eventually(lambda: all(task.successful() for task in backlog))
