import asyncio

import pytest

import dwell


def test_messages_come_in_order_and_are_gone_when_acknowledged(queue: dwell.Queue) -> None:
    queue.publish_all(str(number) for number in range(250))
    with queue.consume(prefetch=7) as consumer:
        for expected, message in enumerate(consumer):
            with message:
                assert message.text() == str(expected)
            if expected == 249:
                break
    info = queue.describe()
    assert (info.ready, info.leased, info.totals.acknowledged) == (0, 0, 250)


def test_what_was_not_begun_goes_back_untried(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b", "c"])
    with queue.consume() as consumer:
        taken = next(consumer)
    with pytest.raises(dwell.LeaseLost):
        taken.ack()
    again = queue.receive()
    assert again
    assert (again.text(), again.attempt) == ("a", 1)


def test_a_loop_that_is_left_gives_back_what_it_did_not_begin(queue: dwell.Queue) -> None:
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


def test_a_block_that_raises_returns_its_message(queue: dwell.Queue) -> None:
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


def test_a_rejected_message_is_a_dead_letter_with_its_reason(client: dwell.Client) -> None:
    dead = client.queue("rejected").declare()
    queue = client.queue("rejecting").declare(dead_letters=dead)
    queue.publish({"order": None})
    with queue.consume() as consumer, next(consumer):
        raise dwell.Reject("no order in it")
    letter = dead.receive(wait="30s")
    assert letter
    (death,) = letter.deaths
    assert (death.queue, death.reason, death.explanation) == ("rejecting", "rejected", "no order in it")
    assert letter.headers["x-last-death-explanation"] == "no order in it"


@pytest.mark.real
def test_dead_letters_can_be_redriven(client: dwell.Client) -> None:
    dead = client.queue("redriven").declare()
    queue = client.queue("redriving").declare(dead_letters=dead, attempts=1)
    queue.publish("try again")
    message = queue.receive(wait="30s")
    assert message
    message.nack()
    assert dead.redrive(everything=True).revised == 1
    assert queue.describe().ready == 1


@pytest.mark.parametrize("delete", [False, True])
def test_a_consumer_ends_with_an_error_when_there_is_no_queue(client: dwell.Client, delete: bool) -> None:
    queue = client.queue("to-be-deleted")
    if delete:
        queue.declare().publish(b"")
    with pytest.raises(dwell.NotFound, match="to-be-deleted"):  # noqa: PT012
        for _ in queue.consume():
            queue.delete()


def test_received_messages_are_settled_by_calls(queue: dwell.Queue) -> None:
    assert queue.receive() is None
    queue.publish(b"")
    message = queue.receive(wait="30s")
    assert message
    message.give_back()
    with pytest.raises(dwell.LeaseLost):
        message.ack()
    again = queue.receive(wait="30s")
    assert again
    assert again.attempt == 1
    again.nack(delay="1h")
    assert queue.describe().scheduled == 1


def test_asyncio_has_the_same_names(queue: dwell.Queue) -> None:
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


def test_a_coroutine_that_would_wait_for_itself_is_told(queue: dwell.Queue, client: dwell.Client) -> None:
    with pytest.raises(dwell.DwellError, match=r"dwell\.aio"):
        client.queue(queue.name).recall_matching(everything=True, on_progress=lambda _: queue.describe())


def test_a_message_that_is_forgotten_is_tried_again(queue: dwell.Queue, caplog: pytest.LogCaptureFixture) -> None:
    queue.publish_all(["a", "b"])
    with queue.consume(prefetch=1) as consumer:
        assert [next(consumer).text() for _ in range(3)] == ["a", "b", "a"]
    assert "neither acknowledged nor returned" in caplog.text


def test_who_collects_messages_need_not_wait_for_ever(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b"])
    with queue.consume() as consumer:
        collected = [next(consumer), next(consumer)]
        assert consumer.next(timeout="10ms") is None
        for message in collected:
            message.ack()
    assert queue.describe().totals.acknowledged == 2


def test_nobody_is_warned_of_messages_whose_queue_is_deleted(
    queue: dwell.Queue, caplog: pytest.LogCaptureFixture
) -> None:
    queue.publish_all(str(number) for number in range(100))
    consumer = queue.consume()
    taken = [next(consumer) for _ in range(100)]
    queue.delete()
    for message in taken:
        with message:
            pass
    consumer.close()
    # That one tells of a machine that stood still.
    assert not [record for record in caplog.records if "no node serves" not in record.getMessage()]
