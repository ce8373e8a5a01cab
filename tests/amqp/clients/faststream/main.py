"""Fails a job with FastStream's `NACK_ON_ERROR` until the queue's delivery limit dead-letters it."""

import asyncio
import sys

from faststream import AckPolicy
from faststream.rabbit import QueueType, RabbitBroker, RabbitMessage, RabbitQueue

URL, NAME = sys.argv[1:]
TIMEOUT_S = 30

broker = RabbitBroker(URL, logger=None)
parked = RabbitQueue(f"{NAME}.parked", durable=True)
arguments = {"x-delivery-limit": 2, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": parked.name}
work = RabbitQueue(NAME, queue_type=QueueType.QUORUM, durable=True, arguments=arguments)
reasons = asyncio.Queue()
attempts = 0


@broker.subscriber(work, ack_policy=AckPolicy.NACK_ON_ERROR)
async def fail():
    global attempts
    attempts += 1
    raise RuntimeError("simulated failure")


@broker.subscriber(parked)
async def park(message: RabbitMessage):
    reasons.put_nowait(message.headers["x-first-death-reason"])


async def main():
    async with broker:
        await broker.start()
        await broker.publish("job", work)
        try:
            reason = await asyncio.wait_for(reasons.get(), TIMEOUT_S)
        except TimeoutError:
            reason = "no dead letter"
        print(f"nack-on-error: {attempts} attempts, {reason}")
        for queue in [work, parked]:
            await (await broker.declare_queue(queue)).delete(if_unused=False, if_empty=False)


asyncio.run(main())
