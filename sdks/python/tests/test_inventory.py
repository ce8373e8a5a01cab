import pytest

import dwell


def test_recall_is_truthy_only_if_delivery_is_prevented(queue: dwell.Queue) -> None:
    order = queue.publish(b"", id="order-7", delay="1h")
    assert queue.recall(id="order-7")
    assert queue.recall(order).outcome == "recalled"
    assert queue.recall(id="ordre-7").outcome == "unknown"
    queue.publish(b"", id="order-8")
    taken = queue.receive(wait="30s")
    assert taken
    assert queue.recall(taken).outcome == "leased"
    assert queue.recall(taken, revoke=True).outcome == "revoked"
    with pytest.raises(dwell.LeaseLost):
        taken.ack()


def test_recall_is_falsy_if_a_handler_received_the_job(queue: dwell.Queue) -> None:
    for name in ("single", "bulk"):
        queue.publish(b"", id=name)
        taken = queue.receive(wait="30s")
        assert taken
        taken.nack(delay="1h")
    single = queue.recall(id="single")
    assert (bool(single), single.outcome) == (False, "retry_cancelled")
    bulk = queue.recall_matching(id="bulk")
    assert (bool(bulk), bulk.complete, bulk.retries_cancelled) == (False, True, 1)


def test_bulk_result_is_falsy_if_a_message_was_skipped(queue: dwell.Queue) -> None:
    queue.publish(b"")
    taken = queue.receive(wait="30s")
    assert taken
    assert not queue.recall_matching(all=True)
    taken.ack()
    queue.publish(b"")
    assert queue.recall_matching(all=True)


def test_recall_targets_one_message_of_its_queue(queue: dwell.Queue, client: dwell.Client) -> None:
    published = queue.publish(b"")
    with pytest.raises(dwell.InvalidArgument, match="either `message`"):
        queue.recall()
    with pytest.raises(dwell.InvalidArgument, match=queue.name):
        client.queue("another").recall(published)


def test_messages_can_be_rescheduled_and_expired(queue: dwell.Queue) -> None:
    timer = queue.publish(b"", id="timer", delay="1h")
    assert queue.forecast("30m").due == 0
    assert queue.reschedule(timer, delay="10m")
    assert queue.forecast("30m").due == 1
    (standing,) = queue.get(id="timer")
    assert standing.state == "scheduled"
    assert queue.expire(timer)
    assert queue.recall(timer).outcome == "expired"


def test_filter_requires_condition_and_supports_dry_run(queue: dwell.Queue) -> None:
    for customer in ("42", "42", "7"):
        queue.publish(b"", delay="1h", headers={"customer": customer})
    with pytest.raises(dwell.InvalidArgument):
        queue.recall_matching()
    with pytest.raises(dwell.InvalidArgument):
        queue.recall_matching(headers={})
    assert queue.recall_matching(headers={"customer": "42"}, dry_run=True).matched == 2
    assert len(list(queue.browse(headers={"customer": "42"}))) == 2
    steps: list[dwell.Progress] = []
    assert queue.recall_matching(headers={"customer": "42"}, on_progress=steps.append).mutated == 2
    assert steps[-1].matched == 2
    assert queue.reschedule_matching(delay=0, all=True).mutated == 1
    assert [message.state for message in queue.browse()] == ["ready"]
    assert queue.expire_matching(state="ready").mutated == 1
    assert list(queue.browse()) == []


def test_queues_are_declared_changed_listed_and_deleted(client: dwell.Client) -> None:
    queue = client.queue("settings").declare(
        attempts_max=3, backoff=dwell.exponential("1s", cap="1m"), message_ttl="1d"
    )
    settings = queue.describe().settings
    assert (settings.attempts_max, settings.backoff.cap_ms, settings.message_ttl_ms) == (3, 60_000, 86_400_000)
    with pytest.raises(dwell.AlreadyExists):
        queue.declare(attempts_max=4)
    queue.update(paused=True)
    assert [info.settings.paused for info in client.queues("settings")] == [True]
    queue.declare(attempts_max=3, backoff=dwell.exponential("1s", cap="1m"), message_ttl="1d")
    assert queue.describe().settings.paused
    with pytest.raises(TypeError, match="attempts_max"):
        queue.update(attemps=4)  # type: ignore[call-arg]
    queue.publish(b"")
    assert queue.delete() == 1
    with pytest.raises(dwell.NotFound):
        queue.describe()


def test_declare_warns_about_message_loss(client: dwell.Client, caplog: pytest.LogCaptureFixture) -> None:
    client.queue("letters").declare(dead_letter="lettres")
    assert "lettres" in caplog.text
