"""Tests for closing clients and cancelling calls while operations are in flight."""

import asyncio
import contextlib

import pytest

import dwell


def test_close_fails_pending_calls(queue: dwell.Queue) -> None:
    async def close() -> list[object]:
        client = dwell.aio.connect()
        asked = client.queue(queue.name)
        waiting = [asyncio.create_task(asked.call(b"", timeout="1h"))]
        async with asked.consume() as consumer:
            assert await consumer.next()
            waiting.append(asyncio.create_task(asked.call(b"", timeout="1h")))
        await client.close()
        return await asyncio.wait_for(asyncio.gather(*waiting, return_exceptions=True), 60)

    assert {type(error) for error in asyncio.run(close())} == {dwell.OutcomeUnknown}


def test_close_fails_call_before_reply_queue_exists(queue: dwell.Queue) -> None:
    async def close() -> object:
        client = dwell.aio.connect()
        asking = asyncio.create_task(client.queue(queue.name).call(b"", timeout="1h"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        await client.close()
        return (await asyncio.wait_for(asyncio.gather(asking, return_exceptions=True), 60))[0]

    assert isinstance(asyncio.run(close()), dwell.DwellError)


def test_client_rejects_another_event_loop(queue: dwell.Queue) -> None:
    client = dwell.aio.connect()

    async def publish() -> None:
        await client.queue(queue.name).publish(b"")

    asyncio.run(publish())
    with pytest.raises(dwell.DwellError, match="another event loop"):
        asyncio.run(publish())


def test_cancelled_receive_requeues_message(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dwell.aio.queue._CANCEL_GRACE_S", 30)

    async def give_up(pause_s: float) -> None:
        """Cancels a receive after `pause_s`. The outcome must not depend on the timing."""
        async with dwell.aio.connect() as client:
            asked = client.queue(queue.name)
            receiving = asyncio.create_task(asked.receive(wait="30s"))
            await asked.describe()
            publishing = asyncio.create_task(asked.publish(b""))
            await asyncio.sleep(pause_s)
            receiving.cancel()
            await publishing
            (message,) = await asyncio.gather(receiving, return_exceptions=True)
            if isinstance(message, dwell.aio.Message):
                await message.requeue()
            again = await asked.receive(wait="30s")
            assert again, "the cancelled receive did not requeue its message"
            assert again.attempt == 1
            await again.ack()

    for milliseconds in range(20):
        asyncio.run(give_up(milliseconds / 2000))


def test_ack_completes_after_caller_is_cancelled(queue: dwell.Queue) -> None:
    async def give_up() -> None:
        async with dwell.aio.connect() as client:
            message = await client.queue(queue.name).receive(wait="30s")
            assert message
            acknowledging = asyncio.create_task(message.ack())
            await asyncio.sleep(0)
            acknowledging.cancel()

    queue.publish(b"")
    asyncio.run(give_up())
    assert queue.describe().totals.acknowledged == 1


def test_recall_is_revoked_after_a_handler_is_interrupted(queue: dwell.Queue) -> None:
    queue.publish(b"", id="a")
    with contextlib.suppress(KeyboardInterrupt), queue.consume(prefetch=1) as consumer, next(consumer):
        consumer.stop()
        raise KeyboardInterrupt
    assert queue.recall(id="a").outcome == "revoked"
