"""Publishes jobs in batches of 100 while consuming them, using aio-pika's automatic reconnection."""

import asyncio
import contextlib
import sys
import time

import aio_pika

URL, COUNT, WAIT_MS = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])


async def publish(channel, number):
    queue, headers, due_ms = "jobs", {}, time.time_ns() // 1_000_000
    if number % 3 == 1:
        headers, due_ms = {"x-dwell-delay": WAIT_MS}, due_ms + WAIT_MS
    if number % 3 == 2:
        queue, due_ms = "waiting", due_ms + WAIT_MS
    message = aio_pika.Message(f"{number} {due_ms}".encode(), headers=headers, delivery_mode=aio_pika.DeliveryMode.PERSISTENT)
    while True:
        try:
            await channel.default_exchange.publish(message, queue)
            sys.stdout.write(f"confirmed {number}\n")
            return
        except aio_pika.exceptions.CONNECTION_EXCEPTIONS:
            await asyncio.sleep(1)


async def consume(queue):
    undone = set(range(COUNT))
    async with queue.iterator() as messages:
        async for message in messages:
            sys.stdout.write(f"received {message.body.decode()}\n")
            # If the acknowledgement fails, the message is redelivered.
            with contextlib.suppress(*aio_pika.exceptions.CONNECTION_EXCEPTIONS):
                await message.ack()
            undone.discard(int(message.body.split()[0]))
            if not undone:
                return


async def main():
    async with await aio_pika.connect_robust(URL) as connection:
        connection.reconnect_callbacks.add(lambda *_: sys.stdout.write("disconnected\n"))
        consumer = await connection.channel()
        await consumer.set_qos(prefetch_count=100)
        queue = await consumer.declare_queue("jobs", durable=True)
        waiting = {"x-message-ttl": WAIT_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs"}
        await consumer.declare_queue("waiting", durable=True, arguments=waiting)
        consuming = asyncio.create_task(consume(queue))
        publisher = await connection.channel(publisher_confirms=True)
        for first in range(0, COUNT, 100):
            await asyncio.gather(*(publish(publisher, number) for number in range(first, min(first + 100, COUNT))))
        await consuming


asyncio.run(main())
