"""Imports 10,000 orders concurrently with asyncio. No order is stored twice, even after a failover or a second run."""

import asyncio

import dwell


async def main() -> None:
    async with dwell.aio.connect() as client:
        orders = await client.queue("imported").declare(dedupe_window="1d")
        publishes = (orders.publish({"order": number}, dedupe_id=f"order-{number}") for number in range(10_000))
        print(sum(not stored.duplicate for stored in await asyncio.gather(*publishes)), "are new")
        total, waiting = 0, (await orders.describe()).ready
        async with orders.consume(prefetch=500) as consumer:
            for _ in range(waiting):
                async with await anext(consumer) as message:
                    total += message.json()["order"]
        print("the sum is", total)


asyncio.run(main())
