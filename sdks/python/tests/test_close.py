"""Clients that are closed, and calls that are given up, while something is under way."""

import asyncio

import pytest

import dwell


def test_calls_that_wait_for_a_reply_end_with_their_client(queue: dwell.Queue) -> None:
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


def test_a_call_ends_with_its_client_before_there_is_anywhere_to_reply_to(queue: dwell.Queue) -> None:
    async def close() -> object:
        client = dwell.aio.connect()
        asking = asyncio.create_task(client.queue(queue.name).call(b"", timeout="1h"))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        await client.close()
        return (await asyncio.wait_for(asyncio.gather(asking, return_exceptions=True), 60))[0]

    assert isinstance(asyncio.run(close()), dwell.DwellError)


def test_a_client_says_that_it_belongs_to_another_event_loop(queue: dwell.Queue) -> None:
    client = dwell.aio.connect()

    async def publish() -> None:
        await client.queue(queue.name).publish(b"")

    asyncio.run(publish())
    with pytest.raises(dwell.DwellError, match="another event loop"):
        asyncio.run(publish())


def test_a_message_that_was_on_its_way_to_somebody_who_gave_up_goes_back(
    queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dwell.aio.queue._ON_ITS_WAY_S", 30)

    async def give_up(pause_s: float) -> None:
        """The pause moves the moment at which it gives up: the outcome is the same for all."""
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
                await message.give_back()
            again = await asked.receive(wait="30s")
            assert again, "it is leased to nobody"
            assert again.attempt == 1
            await again.ack()

    for milliseconds in range(20):
        asyncio.run(give_up(milliseconds / 2000))


def test_an_acknowledgement_is_made_also_if_nobody_waits_for_it_any_more(queue: dwell.Queue) -> None:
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
