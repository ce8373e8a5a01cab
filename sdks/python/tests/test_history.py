import os
import socket

from background import receive

import dwell
from dwell.testing import TestServer


def test_history_lists_attempts_and_the_ending(queue: dwell.Queue) -> None:
    order = queue.publish(b"", id="order")
    receive(queue).nack(error="smtp 550")
    receive(queue).ack()
    history = queue.history(id="order")
    assert [event.kind for event in history.events] == ["published", "delivered", "failed", "delivered", "acknowledged"]
    assert f"failed, attempt 1, worker {socket.gethostname()}:{os.getpid()}: smtp 550" in str(history)
    assert queue.history(order).events == history.events


def test_empty_history_states_its_coverage(dwell_test_server: TestServer, client: dwell.Client) -> None:
    queue = client.queue("orders").declare(history=dwell.HistorySettings(retention="1h"))
    assert str(queue.history(id="order")) == "no record; history covers the time since the queue was created"
    queue.recall(queue.publish(b"", id="order"))
    dwell_test_server.advance("1d")
    assert str(queue.history(id="order")).startswith("no record; history covers the time since 2")
    queue.update(history=False)
    assert str(queue.history(id="order")) == "history is disabled"


def test_recall_reports_the_newest_message_with_the_id(queue: dwell.Queue) -> None:
    queue.recall(queue.publish(b"", id="order"))
    queue.publish(b"", id="order")
    receive(queue).ack()
    assert queue.recall(id="order").outcome == "acknowledged"


def test_retries_are_selected_by_error_group(queue: dwell.Queue) -> None:
    errors = ["order 1 declined", "order 2 declined", "timeout"]
    queue.publish_all([*errors, "healthy"])
    for message, error in [(receive(queue), error) for error in errors]:
        message.nack(error=error)
    retries = list(queue.browse(retrying=True))
    assert [message.last_error for message in retries] == errors
    assert len(list(queue.browse(error_group=retries[0].error_group))) == 2
