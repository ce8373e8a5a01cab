import asyncio
import gc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

import dwell
from dwell.v1 import messages_pb2


def received(queue: dwell.Queue) -> dwell.Message:
    message = queue.receive(wait="30s")
    assert message
    return message


def test_a_body_is_bytes_text_or_json(queue: dwell.Queue) -> None:
    queue.publish_all([b"\x00\xff", "tea is ready", {"order": 7}])
    assert received(queue).body == b"\x00\xff"
    assert received(queue).text() == "tea is ready"
    message = received(queue)
    assert message.json() == {"order": 7}
    assert message.content_type == "application/json"


def test_message_options_round_trip(queue: dwell.Queue) -> None:
    at = datetime.now(UTC) - timedelta(seconds=1)
    queue.publish(
        b"", id="a", due_at=at, priority=9, group="g", headers={"customer": "42"}, content_type="x/y", ttl="1h"
    )
    message = received(queue)
    assert (message.id, message.priority, message.group, message.content_type) == ("a", 9, "g", "x/y")
    assert message.headers == {"customer": "42"}
    assert message.attempt == 1
    assert message.queue == queue.name


def test_delayed_message_does_not_block_others(queue: dwell.Queue) -> None:
    queue.publish(b"late", delay="1h")
    queue.publish(b"soon")
    assert received(queue).body == b"soon"
    queue.publish(b"in a moment", delay="70ms")
    message = received(queue)
    assert message.due_at - message.published_at == timedelta(milliseconds=70)


def test_repeated_dedupe_id_is_reported_as_duplicate(queue: dwell.Queue) -> None:
    first = queue.publish(b"one", dedupe_id="same")
    second = queue.publish(b"two", dedupe_id="same")
    assert (first.duplicate, second.duplicate, second.original_state) == (False, True, "ready")
    assert first.handle == second.handle
    assert queue.describe().ready == 1


def test_unstored_message_raises(client: dwell.Client) -> None:
    with pytest.raises(dwell.NotFound, match="no-such-queue"):
        client.queue("no-such-queue").publish(b"")
    full = client.queue("full").declare(messages_max=1)
    full.publish(b"")
    with pytest.raises(dwell.QueueFull) as refusal:
        full.publish(b"")
    assert refusal.value.queue == "full"
    with pytest.raises(dwell.InvalidArgument, match="one body"):
        full.publish_all({"order": 7})
    with pytest.raises(dwell.InvalidArgument, match="customer"):
        full.publish(b"", headers={"customer": 42})  # type: ignore[dict-item]
    with pytest.raises(dwell.InvalidArgument, match=r"`id` must be a str \(got 7\)"):
        full.publish(b"", id=7)  # type: ignore[arg-type]
    with pytest.raises(dwell.InvalidArgument, match=r"`id` must be a str \(got 7\)"):
        full.recall(id=7)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="dely"):
        full.publish(b"", dely="15m")  # type: ignore[call-arg]


def test_batched_messages_fail_independently(queue: dwell.Queue, client: dwell.Client) -> None:
    async def publish_many() -> list[object]:
        async with dwell.aio.connect() as own:
            one = own.queue(queue.name)
            wrong = one.publish(b"wrong", priority=256)
            many = [one.publish(str(number)) for number in range(100)]
            missing = own.queue("no-such-queue").publish(b"")
            return await asyncio.gather(wrong, *many, missing, return_exceptions=True)

    first, *others, last = asyncio.run(publish_many())
    assert isinstance(first, dwell.InvalidArgument)
    assert isinstance(last, dwell.NotFound)
    sequences = [one.handle.sequence for one in others if isinstance(one, dwell.Published)]
    assert len(sequences) == 100
    assert sequences == sorted(sequences)


def test_batch_shrinks_when_fanout_exceeds_limit(client: dwell.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    everybody = client.exchange("everybody").declare("fanout")
    for number in range(25):
        everybody.bind(client.queue(f"somebody-{number}").declare())
    sizes: list[int] = []
    request = messages_pb2.PublishRequest

    def noted(messages: list[messages_pb2.PublishMessage], producer: messages_pb2.ProducerSequence) -> object:
        sizes.append(len(messages))
        return request(messages=messages, producer=producer)

    async def publish_many() -> list[dwell.Published]:
        async with dwell.aio.connect() as own:
            return await asyncio.gather(*(own.exchange("everybody").publish(b"") for _ in range(2000)))

    monkeypatch.setattr(messages_pb2, "PublishRequest", noted)
    sequences = [one.handle.sequence for one in asyncio.run(publish_many())]
    assert sequences == sorted(sequences)
    assert [size for size in sizes if size > 250] == [1000, 500, 500]


def test_body_may_exceed_default_grpc_limit(queue: dwell.Queue) -> None:
    body = bytes(5 * 1024 * 1024)
    queue.publish(body)
    assert received(queue).body == body


def test_an_exchange_routes_by_key(client: dwell.Client) -> None:
    eu, us = client.queue("orders-eu").declare(), client.queue("orders-us").declare()
    orders = client.exchange("orders").declare("topic")
    orders.bind(eu, "order.eu.*")
    orders.bind(us, "order.us.*")
    assert [handle.queue for handle in orders.publish(b"", "order.eu.new").handles] == ["orders-eu"]
    with pytest.raises(dwell.Unroutable):
        orders.publish(b"", "order.asia.new")
    assert orders.publish(b"", "order.asia.new", mandatory=False).handles == ()
    assert [exchange.bindings for exchange in client.exchanges("orders")] == [2]


def test_oversized_body_is_rejected_immediately(queue: dwell.Queue) -> None:
    for mebibytes in (20, 65):
        with pytest.raises(dwell.InvalidArgument):
            queue.publish(bytes(mebibytes * 1024 * 1024))


def test_many_threads_share_a_client(queue: dwell.Queue) -> None:
    with ThreadPoolExecutor(50) as threads:
        stored = list(threads.map(queue.publish, [str(number) for number in range(500)]))
    assert len({one.handle for one in stored}) == 500


def test_publish_all_cleans_up_when_iterator_raises(queue: dwell.Queue, recwarn: pytest.WarningsRecorder) -> None:
    def bodies() -> Iterator[str]:
        yield "a"
        raise LookupError

    with pytest.raises(LookupError):
        queue.publish_all(bodies())
    gc.collect()
    assert not recwarn.list


def test_publish_all_can_read_from_another_queue(queue: dwell.Queue, client: dwell.Client) -> None:
    other = client.queue("origin-of-bodies").declare()
    other.publish_all(["a", "b"])
    assert len(queue.publish_all(message.body for message in other.browse(with_bodies=True))) == 2


def test_publish_all_bounds_memory(queue: dwell.Queue) -> None:
    stored_before = []

    def bodies() -> Iterator[bytes]:
        for _ in range(6):
            stored_before.append(queue.describe().ready)
            yield bytes(5 * 1024 * 1024)

    queue.publish_all(bodies())
    assert stored_before == [0, 0, 0, 0, 4, 4]
