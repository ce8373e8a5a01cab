import os
import signal
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from celery import Celery

import dwell
from conftest import SOON_S, take, worker
from tasks import record, work_long, write_when_delivered


def test_no_pending_task_is_lost_or_run_twice_when_its_worker_is_killed(
    client: dwell.Client, records: dwell.Queue, tmp_path: Path
) -> None:
    waiting, written = client.queue("waiting").declare(), tmp_path / "written"
    with worker("--concurrency", "2", "--hostname", "killed@test", queues="waiting") as killed:
        record.apply_async(("begun",), queue="waiting")
        assert take(records, 1) == ["begun"]
        while waiting.describe().leased:
            pass
        with ThreadPoolExecutor(10) as threads:
            for number in range(1000):
                threads.submit(
                    write_when_delivered.apply_async, (number, str(written)), queue="waiting", countdown=3600
                )
        assert waiting.describe().scheduled == 1000
        os.killpg(killed.pid, signal.SIGKILL)
        killed.wait()
    assert waiting.describe().scheduled == 1000
    with worker(
        "--concurrency", "2", "--prefetch-multiplier", "50", "--hostname", "next@test", queues="waiting"
    ) as following:
        waiting.reschedule_matching(all=True, delay=0)
        while waiting.describe().totals.acknowledged < 1001:
            # The first task must not be redelivered.
            assert records.receive(wait="100ms") is None
        # A graceful shutdown waits for running tasks, so the output file is complete once the worker exits.
        following.terminate()
        assert following.wait(SOON_S) == 0
    assert Counter(map(int, written.read_text().split())) == Counter(range(1000))
    assert records.describe().ready == 0
    info = waiting.describe()
    assert (info.scheduled, info.ready, info.leased) == (0, 0, 0)


def test_acks_late_task_is_redelivered_only_after_worker_loss(
    client: dwell.Client, records: dwell.Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SESSION_TIMEOUT", "6s")
    with worker("--concurrency", "1", "--hostname", "first@test", queues="long") as first:
        result = work_long.apply_async(("alive",), queue="long")
        assert take(records, 1) == ["alive"]
        assert client.queue("long").receive(wait="7s") is None
        client.queue("go-on-alive").declare().publish(b"")
        assert result.get(timeout=SOON_S) == "alive"
        while client.queue("long").describe().leased:
            pass
        work_long.apply_async(("dead",), queue="long")
        assert take(records, 1) == ["dead"]
        os.killpg(first.pid, signal.SIGKILL)
        first.wait()
    with worker("--concurrency", "1", "--hostname", "second@test", queues="long"):
        assert take(records, 1) == ["dead"]


def test_high_priority_tasks_run_first(client: dwell.Client, records: dwell.Queue) -> None:
    client.queue("mixed").declare()
    for priority in (0, 5, 9):
        record.apply_async((priority,), queue="mixed", priority=priority)
    with worker("--concurrency", "1", "--hostname", "mixed@test", queues="mixed"):
        assert take(records, 3) == [9, 5, 0]


def test_rpc_results_work_in_forked_processes(client: dwell.Client) -> None:
    asking = Celery("asking", broker="dwell://", backend="rpc://", set_as_current=False)
    with worker("--concurrency", "2", "--max-tasks-per-child", "1", queues="asked", results="rpc://"):
        asked = [asking.send_task("tasks.add", (number, 1), queue="asked") for number in range(4)]
        assert [result.get(timeout=SOON_S) for result in asked] == [1, 2, 3, 4]


def test_tasks_can_use_client_in_forked_processes(records: dwell.Queue) -> None:
    with worker("--concurrency", "1", "--max-tasks-per-child", "1", "--hostname", "forks@test", queues="forks"):
        for number in range(2):
            record.apply_async((number,), queue="forks")
        assert take(records, 2) == [0, 1]


def test_greenlet_worker_exits_with_error(client: dwell.Client, capfd: pytest.CaptureFixture[str]) -> None:
    with worker("--pool", "gevent", queues="green") as green:
        assert green.wait(SOON_S) != 0
    assert "--pool threads" in capfd.readouterr().err
