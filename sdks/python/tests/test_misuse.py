"""Checks that mistakes raise an error instead of dropping work."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

import dwell


async def coroutine(message: object) -> None: ...


def generator(message: object) -> Iterator[None]:
    yield


async def async_generator(message: object) -> AsyncIterator[None]:
    yield


@pytest.mark.parametrize("handler", [coroutine, generator, async_generator])
def test_handler_that_cannot_run_leaves_the_job(client: dwell.Client, queue: dwell.Queue, handler: Any) -> None:
    queue.update(attempts_max=1)
    queue.publish(b"")
    with pytest.raises(TypeError, match="the handler returned"):
        dwell.run(dwell.worker(queue)(lambda message: handler(message)), client=client)
    assert [(stored.state, stored.attempt) for stored in queue.browse()] == [("ready", 0)]


@pytest.mark.parametrize("handler", [generator, async_generator])
def test_asyncio_worker_refuses_generators(queue: dwell.Queue, handler: Any, caplog: pytest.LogCaptureFixture) -> None:
    queue.publish(b"")
    with pytest.raises(TypeError, match="yield"):
        asyncio.run(dwell.aio.run(dwell.aio.worker(queue)(handler)))
    assert queue.describe().ready == 1
    assert f"the worker for queue {queue.name} is stopping" in caplog.text


def test_coroutine_returned_by_an_async_decorator_is_awaited(queue: dwell.Queue) -> None:
    queue.publish(b"")

    @dwell.aio.worker(queue)
    async def wrapper(message: dwell.aio.Message) -> object:
        os.kill(os.getpid(), signal.SIGTERM)
        return message.snooze("1h")

    asyncio.run(dwell.aio.run(wrapper))
    assert queue.describe().scheduled == 1


def test_transaction_is_usable_only_inside_its_block(client: dwell.Client, queue: dwell.Queue) -> None:
    transaction = client.transaction()
    with pytest.raises(dwell.FailedPrecondition, match="has not begun"):
        transaction.publish(queue, b"")
    with transaction:
        transaction.publish(queue, b"")
    with pytest.raises(dwell.FailedPrecondition, match="has ended"):
        transaction.publish(queue, b"")
    with pytest.raises(dwell.FailedPrecondition, match="only once"), transaction:
        pass
    assert queue.describe().ready == 1


def test_body_that_was_not_fetched_raises(queue: dwell.Queue) -> None:
    queue.publish("hello")
    (stored,) = queue.browse()
    for read in (stored.text, stored.json, lambda: stored.body):
        with pytest.raises(dwell.FailedPrecondition, match="with_bodies"):
            read()


def test_datetime_as_delay_suggests_at(queue: dwell.Queue) -> None:
    with pytest.raises(dwell.InvalidArgument, match="use `due_at`"):
        queue.publish(b"", delay=datetime.now(UTC))  # type: ignore[arg-type]


def test_none_resets_a_setting(queue: dwell.Queue) -> None:
    defaults = queue.describe().settings
    queue.update(dead_letter="dead", backoff=dwell.fixed(1), lease_timeout="1m", overflow="drop_head", attempts_max=2)
    queue.update(dead_letter=None, backoff=None, lease_timeout=None, overflow=None, attempts_max=None)
    assert queue.describe().settings == defaults
