"""Checks priorities, groups, deduplication, routing and dead letters through the client."""

import pytest

import dwell


def taken(queue: dwell.Queue) -> list[str]:
    """Receives all ready messages and returns their bodies in delivery order."""
    texts = []
    while message := queue.receive():
        texts.append(message.text())
    return texts


def test_priorities_are_ordered_and_capped(client: dwell.Client) -> None:
    queue = client.queue("priorities").declare(priority_max=5)
    for priority in (0, 5, 9, 3):
        queue.publish(str(priority), priority=priority)
    assert [message.text() for message in queue.browse(with_bodies=True)] == ["5", "9", "3", "0"]
    assert [message.text() for message in queue.browse(with_bodies=True, priority_min=4)] == ["5", "9"]
    assert taken(queue) == ["5", "9", "3", "0"]


def test_ordering_group_has_one_message_in_flight(queue: dwell.Queue) -> None:
    for text, group in (("a1", "a"), ("a2", "a"), ("b1", "b"), ("free", "")):
        queue.publish(text, group=group)
    first = queue.receive()
    assert first
    assert taken(queue) == ["b1", "free"]
    first.nack(delay="1h")
    assert taken(queue) == []
    assert queue.reschedule(first, delay="2h")
    assert taken(queue) == ["a2"]


def test_unique_id_is_reusable_after_message_is_removed(queue: dwell.Queue) -> None:
    published = [queue.publish(b"", dedupe_id="once", unique=True) for _ in range(2)]
    message = queue.receive()
    assert message
    published.append(queue.publish(b"", dedupe_id="once", unique=True))
    message.ack()
    published.append(queue.publish(b"", dedupe_id="once", unique=True))
    assert [(one.duplicate, one.original_state) for one in published] == [
        (False, ""),
        (True, "ready"),
        (True, "leased"),
        (False, ""),
    ]


def test_recall_clears_dedupe_id_but_ack_does_not(queue: dwell.Queue) -> None:
    queue.publish(b"", id="7", dedupe_id="7")
    assert queue.recall(id="7")
    assert not queue.publish(b"", id="7", dedupe_id="7").duplicate
    message = queue.receive()
    assert message
    message.ack()
    assert queue.publish(b"", dedupe_id="7").original_state == "gone"
    assert [one.outcome for one in queue.recall(id="7").outcomes] == ["recalled", "acknowledged"]


@pytest.mark.parametrize(
    ("kind", "binding", "match", "other"),
    [
        ("direct", {"routing_key": "a.b"}, {"routing_key": "a.b"}, {"routing_key": "a"}),
        ("topic", {"routing_key": "a.#.z"}, {"routing_key": "a.z"}, {"routing_key": "a.z.b"}),
        ("topic", {"routing_key": "*.b"}, {"routing_key": "a.b"}, {"routing_key": "b"}),
        ("topic", {"routing_key": "*"}, {"routing_key": "a"}, {"routing_key": ""}),
        (
            "headers",
            {"headers": {"a": "1", "b": "2"}},
            {"headers": {"a": "1", "b": "2", "c": "3"}},
            {"headers": {"a": "1"}},
        ),
        (
            "headers",
            {"headers": {"a": "1", "b": "2"}, "match_any": True},
            {"headers": {"b": "2"}},
            {"headers": {"b": "1"}},
        ),
    ],
)
def test_exchange_routes_unmatched_messages_to_alternate(
    client: dwell.Client,
    queue: dwell.Queue,
    kind: str,
    binding: dict[str, str],
    match: dict[str, str],
    other: dict[str, str],
) -> None:
    rest = client.queue(f"rest-of-{queue.name}").declare()
    client.exchange(f"all-{queue.name}").declare("fanout").bind(rest)
    exchange = client.exchange(queue.name).declare(kind, alternate=f"all-{queue.name}")  # type: ignore[arg-type]
    exchange.bind(queue, **binding)  # type: ignore[arg-type]
    assert [handle.queue for handle in exchange.publish(b"", **match).handles] == [queue.name]  # type: ignore[arg-type]
    assert [handle.queue for handle in exchange.publish(b"", **other).handles] == [rest.name]  # type: ignore[arg-type]


def test_unroutable_dead_letter_is_retained_until_its_target_exists(client: dwell.Client) -> None:
    queue = client.queue("retaining").declare(dead_letter="declared-later")
    queue.publish("kept")
    assert queue.expire_matching(all=True).mutated == 1
    assert (queue.describe().retained, [message.state for message in queue.browse()]) == (1, ["retained"])
    assert taken(queue) == []
    letter = client.queue("declared-later").declare().receive(wait="10s")
    assert letter
    assert (letter.text(), queue.describe().retained) == ("kept", 0)


def test_at_most_once_drops_an_unroutable_dead_letter(client: dwell.Client) -> None:
    queue = client.queue("dropping").declare(dead_letter="never-declared", dead_letter_strategy="at_most_once")
    queue.publish("lost")
    assert queue.expire_matching(all=True).mutated == 1
    info = queue.describe()
    assert (info.retained, info.totals.dead_letters_lost) == (0, 1)


def test_consistent_hash_exchange_partitions_by_header(client: dwell.Client, queue: dwell.Queue) -> None:
    other = client.queue(f"other-{queue.name}").declare()
    exchange = client.exchange(queue.name).declare("consistent_hash", hash_header="user")
    with pytest.raises(dwell.InvalidArgument, match="weight"):
        exchange.bind(queue, "0")
    exchange.bind(queue, "1")
    exchange.bind(other, "1")
    first, second = (
        [exchange.publish(b"", key, headers={"user": str(user)}).handle.queue for user in range(40)] for key in "ab"
    )
    assert first == second
    assert set(first) == {queue.name, other.name}


def test_dead_letter_cycle_requires_a_rejection(client: dwell.Client) -> None:
    client.queue("work").declare(dead_letter="wait")
    client.queue("wait").declare(dead_letter="work")
    work, wait = client.queue("work"), client.queue("wait")
    work.publish("expires", ttl="1h")
    assert work.expire_matching(all=True).mutated == 1
    assert wait.expire_matching(all=True).mutated == 1
    assert (work.describe().ready, wait.describe().retained) == (0, 1)
    work.publish("rejected")
    for _ in range(2):
        message = work.receive()
        assert message
        message.reject("later")
        assert wait.expire_matching(all=True).mutated == 1
    (letter,) = work.browse()
    assert [(death.queue, death.reason, death.count) for death in letter.deaths] == [
        ("wait", "expired", 2),
        ("work", "rejected", 2),
    ]
    assert {name: value for name, value in letter.headers.items() if name.startswith("x-")} == {
        "x-first-death-queue": "work",
        "x-first-death-reason": "rejected",
        "x-first-death-exchange": "",
        "x-first-death-error": "later",
        "x-last-death-queue": "wait",
        "x-last-death-reason": "expired",
        "x-last-death-exchange": "",
        "x-death-count": "4",
    }


def test_forecast_includes_schedule_firings(client: dwell.Client, queue: dwell.Queue) -> None:
    queue.publish(b"", delay="1h")
    client.schedule(queue.name).declare(dwell.every("10m"), queue, b"")
    forecast = queue.forecast("1h 5m")
    assert (forecast.due, forecast.firings, forecast.exact) == (1, 6, True)
    client.schedule(queue.name).pause()
    assert queue.forecast("1h 5m").firings == 0
    assert client.schedule(queue.name).describe().next_due_at is None


def test_redefining_schedule_requires_a_higher_version(client: dwell.Client, queue: dwell.Queue) -> None:
    schedule = client.schedule(queue.name).declare(dwell.every("1h"), queue, "old")
    schedule.declare(dwell.every("60m"), queue, "old")
    with pytest.raises(dwell.AlreadyExists):
        schedule.declare(dwell.every("1h"), queue, "new")
    schedule.declare(dwell.every("1h"), queue, "new", version=1)
    schedule.declare(dwell.every("1h"), queue, "old")
    assert schedule.describe().version == 1
    assert schedule.trigger().outcome == "stored"
    message = queue.receive()
    assert message
    assert message.text() == "new"
    assert message.headers == {"dwell-schedule": queue.name}


def test_deleting_queue_deletes_its_bindings(client: dwell.Client, queue: dwell.Queue) -> None:
    exchange = client.exchange(f"to-{queue.name}").declare("fanout")
    exchange.bind(queue)
    queue.delete()
    queue.declare()
    with pytest.raises(dwell.Unroutable):
        exchange.publish(b"")
    with pytest.raises(dwell.NotFound):
        exchange.bind("no-such-queue")
    with pytest.raises(dwell.NotFound):
        exchange.unbind("no-such-queue")
    exchange.delete()
    with pytest.raises(dwell.NotFound):
        exchange.publish(b"")


def test_auto_delete_exchange_is_deleted_with_last_binding(client: dwell.Client, queue: dwell.Queue) -> None:
    exchange = client.exchange(f"news-{queue.name}").declare("direct", auto_delete=True)
    for key in ("a", "b"):
        exchange.bind(queue, key)
    exchange.unbind(queue, "a")
    assert exchange.publish(b"", "b").handles
    before = client.exchange(f"all-{queue.name}").declare("fanout", auto_delete=True)
    before.bind(exchange)
    assert [handle.queue for handle in before.publish(b"", "b").handles] == [queue.name]
    exchange.unbind(queue, "b")
    for gone in (exchange, before):
        with pytest.raises(dwell.NotFound):
            gone.publish(b"", "b")
