import asyncio

import pytest

import dwell


def test_messages_are_delivered_in_order_and_removed_on_ack(queue: dwell.Queue) -> None:
    queue.publish_all(str(number) for number in range(250))
    with queue.consume(prefetch=7) as consumer:
        for expected, message in enumerate(consumer):
            with message:
                assert message.text() == str(expected)
            if expected == 249:
                break
    info = queue.describe()
    assert (info.ready, info.leased, info.totals.acknowledged) == (0, 0, 250)


def test_prefetched_messages_are_requeued_without_counting_an_attempt(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b", "c"])
    with queue.consume() as consumer:
        taken = next(consumer)
    with pytest.raises(dwell.LeaseLost):
        taken.ack()
    again = queue.receive()
    assert again
    assert (again.text(), again.attempt) == ("a", 1)


def test_leaving_the_loop_requeues_prefetched_messages(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b"])
    for message in queue.consume():
        first = message
        break
    del message
    other = queue.receive(wait="30s")
    assert other
    assert (other.text(), other.attempt) == ("b", 1)
    first.ack()
    assert queue.describe().totals.acknowledged == 1


def test_exception_in_with_block_nacks_message(queue: dwell.Queue) -> None:
    queue.publish(b"")
    with queue.consume() as consumer:
        with pytest.raises(ZeroDivisionError), next(consumer):
            1 / 0  # noqa: B018
        again = next(consumer)
        assert again.attempt == 2
        with again:
            raise dwell.Retry(after="10ms")
        with next(consumer) as last:
            assert last.attempt == 3


def test_rejected_message_is_dead_lettered_with_reason(client: dwell.Client) -> None:
    dead = client.queue("rejected").declare()
    queue = client.queue("rejecting").declare(dead_letter=dead)
    queue.publish({"order": None})
    with queue.consume() as consumer, next(consumer):
        raise dwell.Reject("no order in it")
    letter = dead.receive(wait="30s")
    assert letter
    (death,) = letter.deaths
    assert (death.queue, death.reason, death.error) == ("rejecting", "rejected", "no order in it")
    assert letter.headers["x-last-death-error"] == "no order in it"


def test_dead_letters_can_be_retried(client: dwell.Client) -> None:
    dead = client.queue("retried-dead").declare()
    queue = client.queue("retried-origin").declare(dead_letter=dead, attempts_max=1)
    queue.publish("try again")
    message = queue.receive(wait="30s")
    assert message
    message.nack()
    assert dead.retry_matching(all=True).mutated == 1
    assert queue.describe().ready == 1


@pytest.mark.parametrize("delete", [False, True])
def test_consuming_missing_queue_fails(client: dwell.Client, delete: bool) -> None:
    queue = client.queue("to-be-deleted")
    if delete:
        queue.declare().publish(b"")
    with pytest.raises(dwell.NotFound, match="to-be-deleted"):  # noqa: PT012
        for _ in queue.consume():
            queue.delete()


def test_received_messages_are_settled_by_unary_calls(queue: dwell.Queue) -> None:
    assert queue.receive() is None
    queue.publish(b"")
    message = queue.receive(wait="30s")
    assert message
    message.requeue()
    with pytest.raises(dwell.LeaseLost):
        message.ack()
    again = queue.receive(wait="30s")
    assert again
    assert again.attempt == 1
    again.nack(delay="1h")
    assert queue.describe().scheduled == 1


def test_asyncio_api_matches_blocking_api(queue: dwell.Queue) -> None:
    async def consume() -> list[str]:
        texts = []
        async with dwell.aio.connect() as client:
            await asyncio.gather(*(client.queue(queue.name).publish(text) for text in "abc"))
            async with client.queue(queue.name).consume() as consumer:
                async for message in consumer:
                    async with message:
                        texts.append(message.text())
                    if len(texts) == 3:
                        break
        return texts

    assert asyncio.run(consume()) == ["a", "b", "c"]
    assert queue.describe().totals.acknowledged == 3


def test_blocking_call_on_loop_thread_raises(queue: dwell.Queue, client: dwell.Client) -> None:
    with pytest.raises(dwell.DwellError, match=r"dwell\.aio"):
        client.queue(queue.name).recall_matching(all=True, on_progress=lambda _: queue.describe())


def test_dropped_message_is_redelivered(queue: dwell.Queue, caplog: pytest.LogCaptureFixture) -> None:
    queue.publish_all(["a", "b"])
    with queue.consume(prefetch=1) as consumer:
        assert [next(consumer).text() for _ in range(3)] == ["a", "b", "a"]
    assert "neither acknowledged nor returned" in caplog.text


def test_waiting_for_messages_can_time_out(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b"])
    with queue.consume() as consumer:
        collected = [next(consumer), next(consumer)]
        assert consumer.next(timeout="10ms") is None
        for message in collected:
            message.ack()
    assert queue.describe().totals.acknowledged == 2


def test_no_warning_for_messages_of_deleted_queue(queue: dwell.Queue, caplog: pytest.LogCaptureFixture) -> None:
    queue.publish_all(str(number) for number in range(100))
    consumer = queue.consume()
    taken = [next(consumer) for _ in range(100)]
    queue.delete()
    for message in taken:
        with message:
            pass
    consumer.close()
    # Ignore the retry warning, which a stalled test host can trigger.
    assert not [record for record in caplog.records if "no node is available" not in record.getMessage()]
