"""Checks that publishes sent directly from the calling thread have the same guarantees as batched publishes."""

from collections.abc import Callable
from typing import Any
from unittest import mock

import grpc
import pytest

import dwell
from dwell.wire.connections import Connection


def drop_responses(monkeypatch: pytest.MonkeyPatch, meanwhile: Callable[[], None]) -> None:
    publish = Connection.publish_blocking

    def losing(*arguments: Any) -> None:
        publish(*arguments)
        meanwhile()
        raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, (), (), "Socket closed")

    monkeypatch.setattr(Connection, "publish_blocking", losing)
    monkeypatch.setattr(Connection, "prepare_blocking", lambda _: True)


def test_publishes_are_direct_only_once_connected(queue: dwell.Queue) -> None:
    spy = mock.patch.object(Connection, "publish_blocking", autospec=True, side_effect=Connection.publish_blocking)
    with spy as direct, dwell.connect(follow_leader=False) as client:
        declared = client.queue(queue.name).declare()
        declared.publish(b"")
        direct.assert_not_called()
        while not direct.called:
            declared.publish(b"")


def test_retry_after_lost_response_is_idempotent(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    stored: list[dwell.StoredMessage] = []
    drop_responses(monkeypatch, lambda: stored.extend(queue.browse()))
    with dwell.connect(follow_leader=False) as client:
        published = client.queue(queue.name).declare().publish(b"")
    assert (published.handle, published.duplicate, queue.describe().ready) == (stored[0].handle, False, 1)


def test_close_during_publish_reports_unknown_outcome(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    client = dwell.connect(follow_leader=False)
    drop_responses(monkeypatch, client.close)
    with pytest.raises(dwell.OutcomeUnknown):
        client.queue(queue.name).declare().publish(b"")
