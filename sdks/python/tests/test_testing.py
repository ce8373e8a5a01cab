"""Checks the test servers and the manual clock."""

import asyncio
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

import dwell
from dwell.testing import TestServer


@pytest.fixture
def server(dwell_test_server: TestServer) -> TestServer:
    return dwell_test_server


def cli(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([os.environ.get("DWELL_BINARY", "dwell"), *line.split()], capture_output=True, text=True)


def test_message_is_released_exactly_at_its_due_time(server: TestServer, queue: dwell.Queue) -> None:
    start = server.now
    queue.publish(b"", delay="30d")
    server.advance(timedelta(days=30, milliseconds=-1))
    server.advance(0)
    assert queue.receive() is None
    server.advance("1ms")
    message = queue.receive()
    assert message
    assert message.due_at == server.now == start + timedelta(days=30)


def test_advance_releases_a_backlog_that_takes_several_ticks(server: TestServer, queue: dwell.Queue) -> None:
    async def publish() -> None:
        async with dwell.aio.connect() as client:
            await asyncio.gather(*(client.queue(queue.name).publish(b"", delay="1h") for _ in range(3000)))

    asyncio.run(publish())
    server.advance("1h")
    assert queue.describe().ready == 3000


def test_advance_expires_leases_and_dedupe_windows(server: TestServer, queue: dwell.Queue) -> None:
    queue.update(lease_timeout="1h", dedupe_window="1h")
    queue.publish(b"", dedupe_id="once")
    assert queue.receive()
    server.advance("59m")
    assert queue.receive() is None
    assert queue.publish(b"", dedupe_id="once").duplicate
    server.advance("1d")
    assert queue.receive()
    assert not queue.publish(b"", dedupe_id="once").duplicate


def test_client_still_publishes_after_a_long_advance(server: TestServer, queue: dwell.Queue) -> None:
    for _ in range(3):
        queue.publish(b"")
        server.advance("365d")
    assert queue.describe().ready == 3


def test_one_advance_plays_out_a_dead_letter_chain(server: TestServer, client: dwell.Client) -> None:
    last = client.queue("last").declare()
    second = client.queue("second").declare(message_ttl="1h", dead_letter=last)
    client.queue("first").declare(message_ttl="1h", dead_letter=second).publish(b"")
    server.advance("2h")
    assert last.receive()


def test_advance_finishes_routing_that_takes_several_log_entries(server: TestServer, client: dwell.Client) -> None:
    fanout = client.exchange("dead").declare("fanout")
    targets = [client.queue(f"dead-{number}").declare() for number in range(50)]
    for target in targets:
        fanout.bind(target)
    queue = client.queue("expiring").declare(dead_letter=fanout)
    with client.transaction() as transaction:
        for _ in range(200):
            transaction.publish(queue, b"")
    queue.expire_matching(all=True)
    server.advance(0)
    assert {target.describe().ready for target in targets} == {200}


def test_failure_is_retried_with_backoff_then_dead_lettered(server: TestServer, client: dwell.Client) -> None:
    dead = client.queue("dead").declare()
    mails = client.queue("mails").declare(attempts_max=3, backoff=dwell.exponential("1h"), dead_letter=dead)
    mails.publish("to Ada")
    for wait in ("1h", "2h", "0s"):
        message = mails.receive()
        assert message
        message.nack()
        assert mails.receive() is None
        server.advance(wait)
    letter = dead.receive()
    assert letter
    assert [(death.queue, death.reason) for death in letter.deaths] == [("mails", "exhausted")]


def test_schedule_fires_at_every_due_time_in_order() -> None:
    monday = datetime(2024, 3, 25, tzinfo=ZoneInfo("Europe/Vienna"))
    with TestServer(now=monday) as server, dwell.connect() as client:
        queue = client.queue("all").declare()
        client.schedule("workdays").declare(dwell.cron("0 9 * * MON-FRI", "Europe/Vienna"), queue, "nine")
        queue.publish("ten", due_at=monday + timedelta(hours=10))
        queue.publish("never", delay="1h", ttl="1h")
        server.advance("1w")
        came = []
        while message := queue.receive():
            came.append((message.text(), (message.due_at - monday) / timedelta(hours=1)))
            message.ack()
        assert came == [("nine", 9), ("ten", 10), *(("nine", 9 + 24 * day) for day in range(1, 5))]
        with server.namespace():
            assert server.now == monday


def test_validation_and_previews_use_the_clock(server: TestServer, client: dwell.Client, queue: dwell.Queue) -> None:
    distant = server.now + timedelta(days=5000)
    with pytest.raises(dwell.InvalidArgument, match="`due_at`"):
        queue.publish(b"", due_at=distant)
    server.advance("3000d")
    queue.publish(b"", due_at=distant)
    (due,) = client.schedule("any").preview(dwell.cron("0 * * * *", "UTC"), 1)
    assert server.now <= due <= server.now + timedelta(hours=1)


def test_each_namespace_has_its_own_queues_and_clock(server: TestServer, queue: dwell.Queue) -> None:
    server.advance("365d")
    outer = server.now
    with server.namespace() as name, dwell.connect() as client:
        assert list(client.queues()) == []
        assert server.now < outer
        server.advance("1000d")
    assert server.now == outer
    with dwell.connect(namespace=name) as client, pytest.raises(dwell.NotFound):
        list(client.queues())


def test_advance_works_inside_a_coroutine(server: TestServer) -> None:
    async def consume() -> None:
        async with dwell.aio.connect() as client:
            orders = await client.queue("orders").declare()
            await orders.publish("later", delay="30d")
            await orders.publish("soon", delay="1h")
            async with orders.consume() as consumer:
                for by, expected in (("1h", "soon"), ("30d", "later")):
                    server.advance(by)
                    async with await anext(consumer) as message:
                        assert message.text() == expected

    asyncio.run(consume())


def test_cli_can_advance_the_clock_but_not_set_it_or_add_a_node(server: TestServer) -> None:
    start = server.now
    cli("cluster time advance 2d").check_returncode()
    assert "manual" in cli("cluster time").stdout
    assert "test server" in cli("cluster time set --to agreed --yes").stderr
    assert "test server" in cli("cluster add 2 --peer-address a:1 --client-address a:2").stderr
    assert server.now == start + timedelta(days=2)


def oversized_transaction(client: dwell.Client, queue: dwell.Queue) -> None:
    with client.transaction() as transaction:
        for _ in range(1001):
            transaction.publish(queue, "x")


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize(
    "call",
    [
        lambda _, queue: queue.publish("x", delay=time.time() + 60),
        lambda _, queue: queue.publish("x", id="a", unique=True),
        lambda _, queue: queue.publish("x", priority=300),
        lambda _, queue: queue.publish("x", ttl=0),
        oversized_transaction,
        lambda _, queue: queue.recall(id=""),
        lambda client, _: client.schedule("any").preview(dwell.cron("0 0 30 2 *", "UTC"), 1),
    ],
    ids=["timestamp as delay", "unique without dedupe ID", "priority", "TTL", "transaction", "empty ID", "30 February"],
)
def test_invalid_input_is_refused_as_in_production(
    client: dwell.Client, queue: dwell.Queue, call: Callable[[dwell.Client, dwell.Queue], object]
) -> None:
    queue.publish("untouched")
    with pytest.raises(dwell.InvalidArgument):
        call(client, queue)
    assert [message.text() for message in queue.browse(with_bodies=True)] == ["untouched"]


@pytest.mark.usefixtures("server")
def test_redeclaring_a_default_is_accepted_as_in_production(queue: dwell.Queue) -> None:
    queue.declare(lease_timeout="30s")


def test_server_ignores_the_environment_and_cleans_up(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("DWELL_NAMESPACE", "production")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setenv("DWELL_OUTBOX_DATABASE_URL", "postgres://production")
    before = dict(os.environ)
    with TestServer() as server, dwell.connect() as client:
        client.queue("orders").declare()
        assert server.address.startswith("127.0.0.1:")
        assert list(tmp_path.iterdir())
        assert os.environ["DWELL_OUTBOX_DATABASE_URL"] == "postgres://production"
        server.advance(0)
    assert (dict(os.environ), list(tmp_path.iterdir())) == (before, [])
    with pytest.raises(dwell.DwellError, match="not running"):
        server.advance("1s")


@pytest.mark.parametrize(
    ("binary", "expected"),
    [("", "add it to the PATH"), ("/no/dwell", "'/no/dwell' is not an executable"), (sys.executable, "status 2: .")],
    ids=["unset", "missing", "failing"],
)
def test_unusable_binary_is_reported(monkeypatch: pytest.MonkeyPatch, binary: str, expected: str) -> None:
    monkeypatch.setenv("PATH", "")
    monkeypatch.setenv("DWELL_BINARY", binary)
    with pytest.raises(dwell.DwellError, match=expected), TestServer():
        pass


_WITHOUT_PYTEST = """
import os, sys
sys.modules["pytest"] = None
import dwell.testing
with getattr(dwell.testing, sys.argv[1])():
    print(os.environ["DWELL_SERVER"], flush=True)
    input()
"""


@pytest.mark.parametrize("kind", ["TestServer", "DevServer"])
def test_server_runs_without_pytest_and_stops_if_python_is_killed(kind: str, tmp_path: Path) -> None:
    command, variables = [sys.executable, "-c", _WITHOUT_PYTEST, kind], os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as python:
        assert python.stdout
        host, port = python.stdout.readline().split(":")
        python.kill()
    with suppress(ConnectionError):
        while True:
            socket.create_connection((host, int(port))).close()
            time.sleep(0.05)
