"""Messages on their way in: what a caller may say about one, and how the API has it."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, Protocol, TypeAlias, TypedDict

from dwell.errors import InvalidArgument
from dwell.times import Duration, epoch_milliseconds, milliseconds
from dwell.v1 import messages_pb2

Body: TypeAlias = Any
"""`bytes` go as they are, a `str` as UTF-8, and anything else as JSON."""


_PART_MESSAGES_MAX = 1000
_PART_BYTES = 16 * 1024 * 1024


class Named(Protocol):
    """A queue or an exchange, which may stand wherever its name may."""

    @property
    def name(self) -> str:
        """By which the server knows it."""


class MessageOptions(TypedDict, total=False):
    """What may be said about a message beside its body. All of it may be left out."""

    id: str
    """Your own id of the message, to recall it by. It need not be unique. At most 255 bytes."""
    delay: Duration
    """Ready this long after it is stored: up to 10 years. 0: at once, whatever the queue's default delay."""
    at: datetime
    """Ready at this time, which needs a time zone. Not together with `delay`."""
    ttl: Duration
    """It expires when it has been ready for this long."""
    expire_at: datetime
    """It expires at this time, whether it is ready by then or not."""
    priority: int
    """0 to 255; the highest is delivered first."""
    group: str
    """Messages of one group are delivered in order, one at a time. At most 255 bytes."""
    headers: Mapping[str, str]
    """Up to 256, of 64 KiB together. Messages are found by them: see `Queue.recall_matching`."""
    dedupe_id: str
    """A second message with this id is not stored while the queue remembers the first: for its `dedupe_window`."""
    unique: bool
    """The `dedupe_id` holds for as long as the first message is in the queue, and no longer."""
    content_type: str
    """MIME type of the body. Unset: by the kind of the body."""
    correlation_id: str
    """Ties a reply to its request."""
    reply_to: str
    """The queue that a reply should go to."""


def encode(body: Body) -> tuple[bytes, str]:
    """The body's bytes and their MIME type. Errors: `TypeError` for what is no JSON either."""
    if isinstance(body, (bytes, bytearray, memoryview)):
        return bytes(body), ""
    if isinstance(body, str):
        return body.encode(), "text/plain; charset=utf-8"
    return json.dumps(body, separators=(",", ":")).encode(), "application/json"


def parts(bodies: Iterable[Body]) -> Iterator[list[Body]]:
    """Parts of many bodies that are published at once: as many as travel together, and fewer if they are large, since all of a
    part is in memory. Errors: `InvalidArgument` for a single body, whose characters or keys would be messages."""
    if isinstance(bodies, str | bytes | Mapping):
        raise InvalidArgument(f"this is one body, and `publish` takes it: {bodies!r:.50}")
    part: list[Body] = []
    size = 0
    for body in bodies:
        part.append(body)
        size += len(body) if isinstance(body, (bytes, bytearray, str)) else 0
        if len(part) == _PART_MESSAGES_MAX or size >= _PART_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def outgoing(
    exchange: str,
    key: str,
    body: Body,
    *,
    mandatory: bool = False,
    id: str = "",
    delay: Duration | None = None,
    at: datetime | None = None,
    ttl: Duration | None = None,
    expire_at: datetime | None = None,
    priority: int = 0,
    group: str = "",
    headers: Mapping[str, str] | None = None,
    dedupe_id: str = "",
    unique: bool = False,
    content_type: str = "",
    correlation_id: str = "",
    reply_to: str = "",
) -> messages_pb2.PublishMessage:
    """A message for an exchange, or with an empty one for the queue that the key names."""
    content, kind = encode(body)
    if delay is not None and at is not None:
        raise InvalidArgument("a message has a `delay` or a time `at` which it is ready, not both")
    # Only what is said is set, and in place: each field costs, and so does each copy.
    made = messages_pb2.PublishMessage(routing_key=key)
    message = made.message
    message.body = content
    if exchange:
        made.exchange = exchange
    if mandatory or unique:
        made.mandatory, made.unique = mandatory, unique
    if group != "":
        made.group = require_text("group", group)
    if dedupe_id != "":
        made.dedupe_id = require_text("dedupe_id", dedupe_id)
    if id != "":
        message.message_id = require_text("id", id)
    if correlation_id != "":
        message.correlation_id = require_text("correlation_id", correlation_id)
    if reply_to != "":
        message.reply_to = require_text("reply_to", reply_to)
    if content_type or kind:
        message.content_type = content_type or kind
    if priority:
        message.priority = priority
    if headers := checked(headers):
        message.headers.update(headers)
    if delay is not None:
        made.timing.delay_ms = milliseconds(delay)
    if at is not None:
        made.timing.deliver_at_ms = epoch_milliseconds(at)
    if ttl is not None:
        made.timing.ttl_ms = milliseconds(ttl)
    if expire_at is not None:
        made.timing.expire_at_ms = epoch_milliseconds(expire_at)
    return made


def checked(headers: Mapping[str, str] | None) -> Mapping[str, str] | None:
    """Errors: as `require_text`."""
    for key, value in (headers or {}).items():
        require_text("the name of a header", key)
        require_text(f"header {key!r}", value)
    return headers


def require_text(name: str, value: object) -> str:
    """Errors: `InvalidArgument` says what is no text. Protobuf would only say that something is none."""
    if not isinstance(value, str):
        raise InvalidArgument(f"{name} must be a str, not {value!r}")
    return value


def name_of(place: str | Named) -> str:
    """The name of a queue or an exchange."""
    return place if isinstance(place, str) else place.name
