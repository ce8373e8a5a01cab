"""Celery tasks for the test workers. Tasks report their progress by publishing to the queue named `noted`."""

import functools
import os
import time
from typing import Any

from celery import Celery, Task

import dwell

app = Celery("tests", broker="dwell://", backend=os.environ.get("RESULTS", "rpc://"))
app.conf.update(
    task_routes={"tasks.record": {"queue": "notes"}},
    broker_transport_options={"session_timeout": os.environ.get("SESSION_TIMEOUT", "30s")},
    broker_connection_retry_on_startup=True,
    result_extended=True,
)


@app.task
def add(a: int, b: int) -> int:
    return a + b


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task
def now() -> float:
    return time.time()


@functools.cache
def noted() -> dwell.Queue:
    return dwell.connect().queue("noted")


@app.task
def record(what: Any) -> Any:
    noted().publish([what])
    return what


@app.task(ignore_result=True)
def write_when_delivered(what: int, path: str) -> None:
    with open(path, "a") as file:
        file.write(f"{what}\n")


@app.task(bind=True)
def record_id(self: Task) -> None:
    with dwell.connect() as client:
        client.queue("ids").publish([self.request.id])


@app.task(bind=True, max_retries=3)
def succeed_on_third_attempt(self: Task) -> int:
    if self.request.retries < 2:
        raise self.retry(countdown=0.2)
    return int(self.request.retries)


@app.task(acks_late=True)
def work_long(what: Any) -> Any:
    """Blocks until the test publishes to the task's `go-on-*` queue."""
    record(what)
    with dwell.connect() as client, next(client.queue(f"go-on-{what}").declare().consume()):
        pass
    return what


@app.task
def work_long_after_ack(what: Any) -> Any:
    return work_long(what)


@app.task(rate_limit="1/h")
def hourly() -> None:
    pass
