"""The rows of the transactional outbox, and the statement that inserts one."""

import json
import re
from datetime import datetime
from typing import Any, Literal

from dwell.calendar_timing import CalendarTiming
from dwell.enums import word
from dwell.errors import InvalidArgument
from dwell.outgoing import require_text
from dwell.selection import new_time
from dwell.times import Duration, from_epoch_milliseconds
from dwell.tracing import trace
from dwell.v1 import inventory_pb2, message_pb2, messages_pb2

type Placeholder = Literal["%s", "$1"]
"""How the driver takes a parameter: `execute("... %s", (value,))` as in the DB-API, or `execute("... $1", value)`."""

type Row = dict[str, object]
"""The values of a row, by column. Columns with an empty value, such as None, "" or 0, are left out of the statement."""


class Table:
    """The outbox table of one schema, as a driver addresses it."""

    def __init__(self, schema: str, placeholder: Placeholder) -> None:
        if not re.fullmatch("[a-z0-9_]{1,63}", require_text("schema", schema)):
            raise InvalidArgument(
                f"`schema` must have 1 to 63 lowercase letters, digits and underscores (got {schema!r})"
            )
        if placeholder not in ("%s", "$1"):
            raise InvalidArgument(f"`placeholder` must be '%s' or '$1' (got {placeholder!r})")

        self._name = f'"{schema}".outbox'
        self._placeholder = placeholder

    def insert(self, row: Row) -> tuple[str, Any]:
        """Returns the arguments of the `execute` call that inserts `row`."""
        values = {column: value for column, value in row.items() if value}
        columns = ", ".join(values)

        # Drivers convert intervals, JSON and bytes in different ways, but all of them can send one text parameter.
        record = f"jsonb_populate_record(NULL::{self._name}, CAST(CAST({self._placeholder} AS text) AS jsonb))"
        sql = f"INSERT INTO {self._name} ({columns}) SELECT {columns} FROM {record}"
        parameter = json.dumps(values, ensure_ascii=False)
        return sql, (parameter,) if self._placeholder == "%s" else parameter


def publish_row(request: messages_pb2.PublishMessage) -> Row:
    """Returns the row that publishes a message, in the current trace context."""
    message, timing, on_conflict = request.message, request.timing, request.on_conflict
    trace(message.headers)

    if request.exchange:
        destination = {"exchange": request.exchange, "routing_key": request.routing_key}
    else:
        destination = {"queue": request.routing_key}

    return {
        "action": "publish",
        **destination,
        "message_id": message.message_id,
        "body": message.body and "\\x" + message.body.hex(),
        "headers": dict(message.headers),
        "content_type": message.content_type,
        "correlation_id": message.correlation_id,
        "reply_to": message.reply_to,
        "priority": message.priority,
        "group_key": request.group,
        "dedupe_id": request.dedupe_id,
        "is_unique": request.unique,
        "on_conflict": on_conflict.action and word(messages_pb2.ConflictAction, on_conflict.action),
        "max_wait": on_conflict.max_wait_ms and _interval(on_conflict.max_wait_ms),
        **_due_time(timing),
        "ttl": timing.HasField("ttl_ms") and _interval(timing.ttl_ms),
        "expires_at": timing.HasField("expires_at_ms") and _timestamp(timing.expires_at_ms),
        **_calendar(request),
    }


def recall_row(queue: str, id: str) -> Row:
    """Returns the row that recalls the messages with an ID."""
    return {"action": "recall", **_target(queue, id)}


def reschedule_row(
    queue: str, id: str, delay: Duration | None, due_at: datetime | None, calendar: str | CalendarTiming | None
) -> Row:
    """Returns the row that reschedules the messages with an ID."""
    time = new_time(delay, due_at, calendar)
    return {"action": "reschedule", **_target(queue, id), **_due_time(time), **_calendar(time)}


def _target(queue: str, id: str) -> Row:
    if not isinstance(id, str) or not id:
        raise InvalidArgument(f"`id` must be a nonempty str, because the outbox selects messages by ID (got {id!r})")

    return {"queue": queue, "message_id": id}


def _due_time(timing: message_pb2.Timing | inventory_pb2.NewTime) -> Row:
    return {
        "delay": timing.HasField("delay_ms") and _interval(timing.delay_ms),
        "due_at": timing.HasField("due_at_ms") and _timestamp(timing.due_at_ms),
    }


def _calendar(request: messages_pb2.PublishMessage | inventory_pb2.NewTime) -> Row:
    calendar = request.calendar
    if request.HasField("calendar") and not calendar.name:
        raise InvalidArgument("`calendar` must name a calendar (got '')")

    return {
        "calendar": calendar.name,
        "time_zone": calendar.time_zone,
        "working_time": calendar.working_time_ms and _interval(calendar.working_time_ms),
        "working_days": calendar.working_days,
    }


def _interval(duration_ms: int) -> str:
    return f"{duration_ms} milliseconds"


def _timestamp(time_ms: int) -> str:
    return from_epoch_milliseconds(time_ms).isoformat(timespec="milliseconds").replace("+00:00", "Z")
