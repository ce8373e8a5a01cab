"""A thread that makes its call itself has the same promises as all others."""

from collections.abc import Callable
from typing import Any

import grpc
import pytest

import dwell
from dwell.wire.connections import Connection

pytestmark = pytest.mark.real


def lose_answers(monkeypatch: pytest.MonkeyPatch, meanwhile: Callable[[], None]) -> None:
    publish = Connection.publish_here

    def losing(*arguments: Any) -> None:
        publish(*arguments)
        meanwhile()
        raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, (), (), "Socket closed")

    monkeypatch.setattr(Connection, "publish_here", losing)


def test_a_message_whose_answer_is_lost_is_stored_once(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    stored: list[dwell.Standing] = []
    lose_answers(monkeypatch, lambda: stored.extend(queue.browse()))
    with dwell.connect(follow_leader=False) as client:
        published = client.queue(queue.name).declare().publish(b"")
    assert (published.handle, published.duplicate, queue.describe().ready) == (stored[0].handle, False, 1)


def test_a_client_that_is_closed_meanwhile_does_not_say_that_nothing_was_done(
    queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = dwell.connect(follow_leader=False)
    lose_answers(monkeypatch, client.close)
    with pytest.raises(dwell.OutcomeUnknown):
        client.queue(queue.name).declare().publish(b"")
