import threading

import pytest

import dwell


def test_transaction_is_atomic(queue: dwell.Queue, client: dwell.Client) -> None:
    invoices = client.queue("invoices").declare()
    queue.publish(b"order")
    message = queue.receive(wait="30s")
    assert message
    with pytest.raises(ZeroDivisionError), client.transaction() as transaction:  # noqa: PT012
        transaction.ack(message)
        1 / 0  # noqa: B018
    with pytest.raises(dwell.NotFound), client.transaction() as transaction:  # noqa: PT012
        transaction.ack(message)
        transaction.publish("no-such-queue", b"")
    assert queue.describe().leased == 1
    with client.transaction() as transaction:
        transaction.ack(message)
        transaction.publish(invoices, message.body, group="customer")
    assert transaction.published[0].handle.queue == "invoices"
    assert (queue.describe().leased, invoices.describe().ready) == (0, 1)
    with pytest.raises(dwell.FailedPrecondition), client.transaction() as transaction:
        transaction.ack(message)


def test_a_consumed_message_may_be_acknowledged_by_a_transaction(queue: dwell.Queue, client: dwell.Client) -> None:
    queue.publish_all([b"a", b"b"])
    with queue.consume(prefetch=1) as consumer:
        for _ in range(2):
            with next(consumer) as message, client.transaction() as transaction:
                transaction.ack(message)
    assert queue.describe().totals.acknowledged == 2


def test_a_request_gets_its_reply(queue: dwell.Queue) -> None:
    def answer() -> None:
        with queue.consume() as consumer, next(consumer) as request:
            request.reply({"price": len(request.body)})

    answering = threading.Thread(target=answer)
    answering.start()
    assert queue.call(b"apple", timeout="30s").json() == {"price": 5}
    answering.join()


def test_unanswered_request_times_out(queue: dwell.Queue) -> None:
    with pytest.raises(dwell.NoReply):
        queue.call(b"", timeout="100ms")
