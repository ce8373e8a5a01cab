from __future__ import annotations

import asyncio
import cProfile
import os
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

import dwell
from dwell.testing import DevServer, FakeServer

either = pytest.mark.parametrize("kind", [DevServer, FakeServer])


@either
def test_advance_moves_time_forward(kind: type[DevServer | FakeServer]) -> None:
    before = os.environ.get("DWELL_SERVER")
    with kind() as server, dwell.connect() as client:
        assert os.environ["DWELL_SERVER"] != before
        queue = client.queue("timers").declare()
        queue.publish("in a week", delay="1w")
        queue.publish("in an hour", delay="1h")
        client.schedule("daily").declare(dwell.every("1d"), queue, "daily")
        for _ in range(2):
            server.advance("59m")
        message = queue.receive(wait="30s")
        assert message
        assert message.text() == "in an hour"
        server.advance("6d")
        assert queue.forecast("1d").due == 1
    assert os.environ.get("DWELL_SERVER") == before


@either
def test_failure_is_retried_with_backoff_then_dead_lettered(
    kind: type[DevServer | FakeServer],
) -> None:
    with kind() as server, dwell.connect() as client:
        dead = client.queue("dead").declare(message_ttl="1d")
        mails = client.queue("mails").declare(attempts=3, backoff=dwell.exponential("1h"), dead_letters=dead)
        mails.publish("to Ada", ttl="1w")
        for wait in ("1h", "2h", None):
            message = mails.receive(wait="30s")
            assert message
            message.nack()
            if wait:
                assert mails.receive() is None
                server.advance(wait)
        letter = dead.receive(wait="30s")
        assert letter
        assert [(death.queue, death.reason) for death in letter.deaths] == [("mails", "delivery_limit")]
        letter.nack()
        server.advance("2d")
        assert dead.recall(letter).outcome == "expired"


def test_fake_processes_events_in_time_order() -> None:
    monday = datetime(2030, 3, 25, tzinfo=ZoneInfo("Europe/Vienna"))
    with FakeServer(now=monday) as server, dwell.connect() as client:
        queue = client.queue("all").declare()
        client.schedule("workdays").declare(dwell.cron("0 9 * * MON-FRI", "Europe/Vienna"), queue, "nine")
        queue.publish("ten", at=monday + timedelta(hours=10))
        queue.publish("never", delay="1h", ttl="1h")
        assert server.now == monday
        server.advance("1w")
        came = []
        while message := queue.receive():
            came.append((message.text(), (message.due_at - monday) / timedelta(hours=1)))
            message.ack()
    assert came == [("nine", 9), ("ten", 10), *(("nine", 9 + 24 * day) for day in range(1, 5))]


@pytest.mark.parametrize(
    "expression",
    [
        "*/25 * * * *",
        "30 2 * * *",
        "0 */2 * * *",
        "15,45 22-2 * * SAT-SUN",
        "0 9 13 * FRI",
        "0 9 */2 * MON",
        "0 9 */100,1-7 NOV-MAR/2 1",
        "30 0 9 * * 7",
        "@monthly",
    ],
)
def test_fake_cron_matches_server(real_client: dwell.Client, expression: str) -> None:
    when = dwell.cron(expression, "Europe/Vienna")
    first, *others = real_client.schedule("any").preview(when, 1000)
    with FakeServer(now=first), dwell.connect() as client:
        assert client.schedule("any").preview(when, 999) == others


def test_fake_delivers_due_messages_to_asyncio_worker(fake_dwell_server: FakeServer) -> None:
    async def work() -> None:
        worked: asyncio.Queue[str] = asyncio.Queue()

        @dwell.aio.worker("orders")
        async def handle(message: dwell.aio.Message) -> None:
            await worked.put(message.text())

        async with dwell.aio.connect() as client:
            orders = await client.queue("orders").declare()
            await orders.publish("tomorrow", delay="1d")
            await orders.publish("soon", delay="1h")
            working = asyncio.create_task(dwell.aio.run(handle, client=client, signals=False))
            for by, expected in (("1h", "soon"), ("1d", "tomorrow")):
                fake_dwell_server.advance(by)
                assert await worked.get() == expected
            working.cancel()
            await asyncio.wait([working])
            assert (await orders.describe()).totals.acknowledged == 2

    asyncio.run(work())


def test_fake_rejects_unsupported_features(fake_dwell_server: FakeServer) -> None:
    with dwell.connect() as client:
        with pytest.raises(dwell.ServerError, match="Users/AddUser"):
            client.user("ada").add()
        with pytest.raises(dwell.ServerError, match="aging"):
            client.queue("old").declare(aging="1m")


@pytest.mark.parametrize("group", ["", "all in one"])
def test_fake_cost_is_independent_of_backlog(group: str) -> None:
    async def work(server: FakeServer, many: int) -> None:
        async with dwell.aio.connect() as client:
            queue = await client.queue("many").declare(bytes_max=1_000_000)
            await asyncio.gather(*(queue.publish(number, delay=number, group=group) for number in range(many)))
            server.advance(many)
            async with queue.consume() as consumer:
                for number in range(many):
                    async with await anext(consumer) as message:
                        assert message.json() == number

    def calls_for_each(many: int) -> float:
        with FakeServer() as server, cProfile.Profile() as profile:
            asyncio.run(work(server, many))
        return sum(function.callcount for function in profile.getstats()) / many

    assert calls_for_each(500) < 2 * calls_for_each(50)
