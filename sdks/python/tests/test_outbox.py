"""Checks the outbox against PostgreSQL. The conformance scenarios cover the text of each row."""

import asyncio
import json
from collections.abc import Iterator
from datetime import timedelta
from typing import Any
from unittest.mock import AsyncMock, Mock

import psycopg
import pytest
from opentelemetry import trace

import dwell
from dwell.testing import TestServer

_WEEKDAYS: Any = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]


@pytest.fixture
def db(database_url: str) -> Iterator[psycopg.Connection]:
    """Provides a connection whose role may only insert into the empty outbox."""
    with psycopg.connect(database_url) as connection:
        connection.execute("TRUNCATE dwell.outbox")
        connection.execute("CREATE ROLE shop")
        connection.execute("GRANT USAGE ON SCHEMA dwell TO shop; GRANT INSERT ON dwell.outbox TO shop")
        connection.execute("SET ROLE shop")
        connection.commit()

        yield connection

        connection.rollback()
        connection.execute("RESET ROLE; DROP OWNED BY shop; DROP ROLE shop")


def test_committed_rows_arrive_with_every_option(
    dwell_test_server: TestServer, client: dwell.Client, queue: dwell.Queue, db: psycopg.Connection, database_url: str
) -> None:
    now, hour = dwell_test_server.now, timedelta(hours=1)
    client.calendar("always").declare([dwell.WeeklyPeriod(_WEEKDAYS, "00:00", "24:00")])
    client.exchange("events").declare("direct").bind(queue, "paid")
    outbox = dwell.Outbox(db.execute)
    rows = outbox.queue(queue.name)

    rows.publish(b"", id="rolled back")
    db.rollback()

    properties: dict[str, Any] = {
        "headers": {"note": 'Zoë\'s "%s" \\'},
        "content_type": "image/png",
        "correlation_id": "request-1",
        "reply_to": "replies",
        "priority": 3,
        "group": "customer-1",
    }
    rows.publish(b"\x00\xff", id="full", due_at=now + hour, expires_at=now + 2 * hour, **properties)
    rows.publish(b"", id="ttl", delay="1h", ttl="2h", dedupe_id="once", unique=True)
    rows.publish("first", id="debounced", delay="1h", on_conflict="replace", max_wait="2h")
    rows.publish(b"", id="calendar", calendar=dwell.CalendarTiming("always", time_zone="Asia/Tokyo", working_time="4h"))
    rows.publish(b"", id="days", calendar=dwell.CalendarTiming("always", working_days=2))
    rows.publish(b"", id="recalled", delay="1h")
    rows.recall("recalled")
    outbox.exchange("events").publish(b"", "paid", id="routed", delay="1h")
    rows.reschedule("routed", delay="5h")
    db.commit()
    dwell_test_server.advance("30m", outbox=database_url)

    rows.publish("second", id="debounced", delay="2h", on_conflict="replace", max_wait="2h")
    db.commit()
    dwell_test_server.advance(0, outbox=database_url)

    stored = {message.id: message for message in queue.browse(with_bodies=True)}
    hours = {message.id: (message.due_at - now) / hour for message in stored.values()}
    assert hours == {"full": 1, "ttl": 1, "debounced": 2, "calendar": 4, "days": 48, "routed": 5}
    assert {name: getattr(stored["full"], name) for name in properties} == properties
    assert (stored["full"].body, stored["debounced"].text()) == (b"\x00\xff", "second")
    assert (stored["full"].expires_at, stored["ttl"].expires_at) == (now + 2 * hour, now + 3 * hour)
    assert queue.publish(b"", dedupe_id="once", unique=True).duplicate


def test_asyncio_outbox_writes_the_same_rows() -> None:
    execute, async_execute = Mock(), AsyncMock()

    def write(outbox: Any) -> list[Any]:
        queue = outbox.queue("orders")
        return [
            queue.publish(b"", delay=1),
            queue.recall("a"),
            queue.reschedule("a", delay=2),
            outbox.exchange("events").publish(b"", "paid"),
        ]

    write(dwell.Outbox(execute))
    for call in write(dwell.aio.Outbox(async_execute)):
        asyncio.run(call)

    assert async_execute.await_args_list == execute.call_args_list


def test_row_has_the_trace_context() -> None:
    execute = Mock()
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(trace_id=7, span_id=8, is_remote=False))):
        dwell.Outbox(execute, placeholder="$1").queue("orders").publish(b"")

    assert "traceparent" in json.loads(execute.call_args.args[1])["headers"]


def test_misuse_is_refused() -> None:
    with pytest.raises(TypeError, match=r"dwell\.aio\.Outbox"):
        dwell.Outbox(AsyncMock()).queue("orders").publish(b"")
    with pytest.raises(dwell.InvalidArgument, match="by ID"):
        dwell.Outbox(Mock()).queue("orders").recall(dwell.Handle("orders", 1))  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="'mandatory'"):
        dwell.Outbox(Mock()).exchange("events").publish(b"", mandatory=False)  # type: ignore[call-arg]
