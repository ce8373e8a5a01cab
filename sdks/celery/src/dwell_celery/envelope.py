"""Conversion between kombu and Dwell messages.

String-valued headers become Dwell headers, so that tasks can be filtered by `task`, `id` or `root_id`. Metadata with no
Dwell equivalent is stored as JSON in one extra header.
"""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import NAMESPACE_OID, uuid5

from celery.utils.time import maybe_iso8601
from kombu.utils.json import dumps, loads

import dwell
from dwell.received import Content
from dwell.schedules import Recurrence

STAMPED = {"kombu-stamped": "true"}
"""The header that marks tasks with stamps, so that the broker can skip all other messages in a search."""
_GROUP_HEADER = "x-dwell-group"
_CHECKED_HEADERS = ("x-delay", "x-opt-delivery-", "x-dwell-")
"""The prefixes of headers that are always sent as text, so that the server can refuse a delay that it would ignore."""
_METADATA_HEADER = "kombu"
"""The header that holds the JSON-encoded metadata."""
_PROPERTIES = {"delivery_mode", "timestamp", "type", "user_id", "app_id"}
"""The AMQP properties with no Dwell equivalent.

Kombu forwards arbitrary properties; as in AMQP, unknown ones are dropped.
"""
_EXPIRY_MAX = timedelta(days=3650)
"""How far in the future an expiry time may be. Dwell rejects later times, which usually indicate a unit error."""


@dataclass(frozen=True, slots=True)
class OutgoingMessage:
    """A message published by kombu."""

    body: bytes
    headers: dict[str, Any]
    properties: dict[str, Any]
    content_type: str
    content_encoding: str
    priority: int

    @property
    def is_task(self) -> bool:
        """True for a task, as opposed to a result, an event or a control command."""
        return "task" in self.headers and "id" in self.headers


@dataclass(frozen=True, slots=True)
class Delivery:
    """A received message, in a form that can be sent to another process."""

    tag: int
    """The delivery tag used to settle the message."""
    body: bytes
    headers: dict[str, Any]
    properties: dict[str, Any]
    content_type: str
    content_encoding: str
    exchange: str
    key: str
    redelivered: bool


@dataclass(frozen=True, slots=True)
class ScheduleSpec:
    """The message and recurrence of a schedule."""

    when: Recurrence
    exchange: str
    key: str
    outgoing: OutgoingMessage
    delay_s: float


def options(outgoing: OutgoingMessage) -> dwell.MessageOptions:
    """Returns the Dwell publish options for a kombu message."""
    properties = dict(outgoing.properties)
    texts = {name: str(value) for name, value in outgoing.headers.items() if _is_sent_as_text(name, value)}
    others = {name: value for name, value in outgoing.headers.items() if name not in texts}
    found: dwell.MessageOptions = {
        "content_type": outgoing.content_type,
        "priority": outgoing.priority,
        "correlation_id": properties.pop("correlation_id", None) or "",
        "reply_to": properties.pop("reply_to", None) or "",
        "id": properties.pop("message_id", None) or (outgoing.headers["id"] if outgoing.is_task else ""),
    }
    expiration_ms = properties.pop("expiration", None)
    expires = _time(outgoing.headers.get("expires")) if outgoing.is_task else None
    if expires:
        # Omit an expiry time that is outside Dwell's range. The Celery worker still enforces it.
        if abs(expires - datetime.now(UTC)) < _EXPIRY_MAX:
            found["expires_at"] = expires
    elif expiration_ms is not None:
        found["ttl"] = max(int(expiration_ms), 1) / 1000
    eta = _time(outgoing.headers.get("eta")) if outgoing.is_task else None
    # Omit an ETA in the past. It would have no effect, and the server rejects times that are too far in the past.
    if eta and eta > datetime.now(UTC):
        if expires and expires - eta < timedelta(milliseconds=1):
            # Celery allows a task that expires before its ETA, such as a late retry, but the server would refuse it. It
            # can never run, so let it expire on arrival, even if the clocks differ.
            found["expires_at"] = datetime.now(UTC) - timedelta(days=1)
        else:
            found["due_at"] = eta
    if (group := outgoing.headers.get(_GROUP_HEADER)) is not None:
        found["group"] = str(group)
    if outgoing.is_task and outgoing.headers.get("stamps"):
        texts |= STAMPED
    kept = {name: value for name, value in properties.items() if name in _PROPERTIES}
    rest = {"headers": others, "properties": kept, "encoding": outgoing.content_encoding}
    found["headers"] = texts | {_METADATA_HEADER: dumps(rest)}
    return found


def _is_sent_as_text(name: str, value: Any) -> bool:
    if isinstance(value, str):
        return name != _METADATA_HEADER
    return value is not None and name != _GROUP_HEADER and str(name).startswith(_CHECKED_HEADERS)


def is_from_transport(message: Content) -> bool:
    """Returns whether this transport published the message, in which case the broker enforces its ETA."""
    return _METADATA_HEADER in message.headers


def as_published(message: Content) -> OutgoingMessage:
    """Converts a Dwell message for kombu. The message need not have been published by kombu."""
    headers = {name: value for name, value in message.headers.items() if name not in STAMPED}
    rest = loads(headers.pop(_METADATA_HEADER, "{}"))
    properties = rest.get("properties", {}) | {
        "correlation_id": message.correlation_id or None,
        "reply_to": message.reply_to or None,
        "message_id": message.id or None,
        "priority": message.priority,
    }
    return OutgoingMessage(
        body=message.body,
        headers=headers | rest.get("headers", {}),
        properties=properties,
        content_type=message.content_type,
        content_encoding=rest.get("encoding", "utf-8"),
        priority=message.priority,
    )


def delivery(tag: int, message: dwell.Message) -> Delivery:
    """Converts a delivered message for kombu."""
    published = as_published(message)
    headers, properties = published.headers, published.properties
    if "id" in headers and headers.pop("dwell-schedule", None):
        # A schedule publishes the same message every time it fires, but each run needs its own task ID. Remove the
        # schedule headers, so that a retry of the task is not mistaken for a new run.
        headers.pop("dwell-schedule-due-ms", None)
        firing = f"{headers['id']} {message.published_at} {message.sequence}"
        properties["correlation_id"] = headers["id"] = headers["root_id"] = str(uuid5(NAMESPACE_OID, firing))
    return Delivery(
        tag=tag,
        body=published.body,
        headers=headers,
        properties=properties,
        content_type=published.content_type,
        content_encoding=published.content_encoding,
        exchange=message.exchange,
        key=message.routing_key,
        redelivered=message.attempt > 1,
    )


def _time(text: Any) -> datetime | None:
    """Parses an ISO 8601 time. As in Celery workers, the time zone defaults to UTC."""
    if not text:
        return None
    time: datetime = maybe_iso8601(text)
    return time if time.tzinfo else time.replace(tzinfo=UTC)
