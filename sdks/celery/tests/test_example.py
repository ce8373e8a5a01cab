"""Runs the application in `examples` as the guide does."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import dwell
from conftest import HERE, eventually
from dwell.testing import TestServer


@contextmanager
def python(*arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([sys.executable, *arguments], cwd=HERE.parent / "examples") as process:
        try:
            yield process
        finally:
            process.kill()


def test_delayed_task_returns_its_result(dwell_test_server: TestServer) -> None:
    program = "from tasks import add; assert add.apply_async((1, 2), countdown=60).get() == 3"
    with dwell.connect() as client:
        queue = client.queue("celery").declare()
        with python("-c", program) as caller:
            eventually(lambda: queue.describe().scheduled)
            [task] = queue.browse()
            queue.reschedule(id=task.id, delay=0)
            with python("-m", "celery", "-A", "tasks", "worker", "--pool=solo", "--without-mingle"):
                assert caller.wait() == 0


def test_periodic_task_fires_after_beat_stops(dwell_test_server: TestServer) -> None:
    with dwell.connect() as client:
        queue = client.queue("celery").declare()
        with python("-m", "celery", "-A", "tasks", "beat"):
            eventually(lambda: any(schedule.name.endswith("nightly") for schedule in client.schedules()))
        dwell_test_server.advance("2d")
        assert list(queue.browse(headers={"task": "tasks.add"}))
