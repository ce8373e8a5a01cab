"""Tests for leader failure in a three-node cluster while clients publish and consume."""

import asyncio
import os
import signal
from collections import Counter
from collections.abc import Iterator

import pytest

import dwell
from dwell.testing import DevServer

_MESSAGES = 2000


@pytest.fixture
def servers() -> Iterator[DevServer]:
    with DevServer(nodes=3) as servers:
        yield servers


async def leader(client: dwell.aio.Client, servers: DevServer) -> int:
    """Returns the process ID of the node that the client considers the leader."""
    while not (address := client.session.cluster.directory.leader):
        await anext(client.queues())
    return servers.processes[address]


async def publish_and_consume_while(servers: DevServer, name: str, fault: signal.Signals) -> None:
    async with dwell.aio.connect() as client:
        queue = await client.queue(name).declare(attempts_max=20)
        seen: Counter[str] = Counter()
        stored: dict[str, dwell.Handle] = {}

        async def consume() -> None:
            async with queue.consume(prefetch=50) as consumer:
                async for message in consumer:
                    async with message:
                        seen[message.text()] += 1
                    if len(seen) == _MESSAGES:
                        return

        async def publish(worker: int) -> None:
            for number in range(worker, _MESSAGES, 20):
                stored[str(number)] = (await queue.publish(str(number))).handle
                if number % 10 == 0:
                    timer = await queue.publish("nobody sees it", delay="1h")
                    assert await queue.recall(timer)
                if number == _MESSAGES // 4:
                    os.kill(await leader(client, servers), fault)

        await asyncio.gather(consume(), *(publish(worker) for worker in range(20)))
        # No message may be lost or duplicated: each is stored once and removed by exactly one acknowledgement or
        # successful recall.
        info = await queue.describe()
        assert len({handle.sequence for handle in stored.values()}) == _MESSAGES
        assert (info.totals.acknowledged, info.totals.recalled) == (_MESSAGES, _MESSAGES // 10)
        assert info.totals.published == _MESSAGES + _MESSAGES // 10
        assert seen.keys() == stored.keys()


def test_frozen_leader_causes_no_loss_or_duplicates(servers: DevServer) -> None:
    try:
        asyncio.run(publish_and_consume_while(servers, "frozen", signal.SIGSTOP))
    finally:
        for process in servers.processes.values():
            os.kill(process, signal.SIGCONT)


def test_killed_leader_causes_no_loss_or_duplicates(servers: DevServer) -> None:
    asyncio.run(publish_and_consume_while(servers, "killed", signal.SIGKILL))
