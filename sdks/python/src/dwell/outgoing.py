"""Options and encoding for outgoing messages."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Literal, Protocol, TypedDict

from dwell.bodies import Body, encode
from dwell.calendar_timing import CalendarTiming
from dwell.enums import number
from dwell.errors import InvalidArgument
from dwell.jobs import kind_of
from dwell.received import KIND_HEADER
from dwell.times import Duration, epoch_milliseconds, milliseconds
from dwell.v1 import message_pb2, messages_pb2

type ConflictAction = Literal["keep", "replace", "replace_body", "replace_due_time"]
"""The values of `MessageOptions.on_conflict`."""

_CHUNK_MESSAGES_MAX = 1000
_CHUNK_BYTES = 16 * 1024 * 1024


class Named(Protocol):
    """A queue or exchange handle, accepted wherever a name is expected."""

    @property
    def name(self) -> str:
        """The name of the queue or exchange."""


class BaseMessageOptions(TypedDict, total=False):
    """The `MessageOptions` that do not share their name with an argument of a schedule."""

    id: str
    """An application-defined ID for recall, replacement and history. It need not be unique. At most 255 bytes."""
    kind: str
    """The kind of job, by which a `Router` selects the handler. It sets the header `kind`. A `job` type sets its own."""
    on_conflict: ConflictAction
    """The action to take, atomically, if a message with the same `id` is scheduled, ready or awaiting a retry.

    - "keep": keep the waiting message and drop this one.
    - "replace": store this message instead. With `delay`, this debounces.
    - "replace_body": store this message instead, at the due time of the waiting message.
    - "replace_due_time": keep the waiting message, but move it to the due time of this one.

    If the only message with the ID is leased, this one is stored and waits for that lease to end. `Published.conflict`
    reports the outcome. Requires `id`, and cannot be combined with `dedupe_id` or `unique`.
    """
    max_wait: Duration
    """The longest time that repeated replacements can postpone a message, measured from the first publish.

    Requires `on_conflict="replace"` or `"replace_due_time"`. Must be at least `delay`. Cannot be combined with `due_at`.
    """
    delay: Duration
    """The delay until the message is ready, at most 10 years.

    A delay of 0 makes the message ready immediately, even if the queue has a default delay.
    """
    due_at: datetime
    """The time at which the message becomes ready. Must be timezone-aware. Cannot be combined with `delay`."""
    ttl: Duration
    """The time to live, measured from when the message becomes ready."""
    expires_at: datetime
    """The time at which the message expires, even if it is not ready yet."""
    priority: int
    """The priority, from 0 to 255. Higher priorities are delivered first."""
    group: str
    """The key for ordering and per-group limits, at most 255 bytes.

    Messages in a group are delivered in order, one at a time, unless the queue raises `group_concurrency_max`.
    """
    headers: Mapping[str, str]
    """Up to 256 headers, totaling at most 64 KiB. Methods such as `Queue.recall_matching` can filter by them."""
    dedupe_id: str
    """The deduplication ID. The queue drops the message if it has seen the same ID within its `dedupe_window`."""
    unique: bool
    """If true, other messages with the same `dedupe_id` are dropped for as long as this message is in the queue."""
    content_type: str
    """The MIME type of the body. By default, it is inferred from the body's Python type."""
    correlation_id: str
    """An ID that matches a reply to its request."""
    reply_to: str
    """The queue to send a reply to."""


class MessageOptions(BaseMessageOptions, total=False):
    """Optional arguments for publishing a message."""

    calendar: str | CalendarTiming
    """The calendar that computes the due time, which `Published.due_at` reports. A name alone waits for its next opening.

    The queue's default delay does not apply. Cannot be combined with `max_wait`.
    """


def chunks(bodies: Iterable[Body]) -> Iterator[list[Body]]:
    """Splits `bodies` into batches. To bound memory use, batches are limited in both message count and total size.

    Raises `InvalidArgument` if `bodies` is a single string, bytes object or mapping, because iterating over it would
    publish one message per character, byte or key.
    """
    if isinstance(bodies, str | bytes | Mapping):
        raise InvalidArgument(
            f"`bodies` must be an iterable of message bodies (got {type(bodies).__name__}); "
            "use `publish` to send just one body"
        )
    part: list[Body] = []
    size = 0
    for body in bodies:
        part.append(body)
        size += len(body) if isinstance(body, (bytes, bytearray, str)) else 0
        if len(part) == _CHUNK_MESSAGES_MAX or size >= _CHUNK_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def outgoing(
    exchange: str,
    routing_key: str,
    body: Body,
    /,
    *,
    id: str = "",
    kind: str = "",
    on_conflict: ConflictAction | None = None,
    max_wait: Duration | None = None,
    delay: Duration | None = None,
    due_at: datetime | None = None,
    calendar: str | CalendarTiming | None = None,
    ttl: Duration | None = None,
    expires_at: datetime | None = None,
    priority: int = 0,
    group: str = "",
    headers: Mapping[str, str] | None = None,
    dedupe_id: str = "",
    unique: bool = False,
    content_type: str = "",
    correlation_id: str = "",
    reply_to: str = "",
    **unknown: object,
) -> messages_pb2.PublishMessage:
    """Builds a protobuf message for `exchange`, or for the queue named `routing_key` if `exchange` is empty."""
    if unknown:
        raise unknown_keyword("message option", unknown, MessageOptions.__annotations__)

    content, inferred_type = encode(body)
    if delay is not None and due_at is not None:
        raise InvalidArgument("`delay` and `due_at` cannot be used together")
    # Protobuf assignments and copies are slow, so build the message in place and skip fields that were not given.
    made = messages_pb2.PublishMessage(routing_key=routing_key)
    message = made.message
    message.body = content
    if exchange:
        made.exchange = exchange
    if unique:
        made.unique = unique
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
    if content_type or inferred_type:
        message.content_type = content_type or inferred_type
    if priority:
        message.priority = require_integer("priority", priority)
    if headers := checked(headers):
        message.headers.update(headers)
    if kind := _kind(body, kind):
        message.headers[KIND_HEADER] = kind
    if delay is not None:
        made.timing.delay_ms = milliseconds(delay, "delay")
    if due_at is not None:
        made.timing.due_at_ms = epoch_milliseconds(due_at, "due_at")
    if calendar is not None:
        made.calendar.CopyFrom(calendar_timing(calendar))
    if ttl is not None:
        made.timing.ttl_ms = milliseconds(ttl, "ttl")
    if expires_at is not None:
        made.timing.expires_at_ms = epoch_milliseconds(expires_at, "expires_at")
    if on_conflict is not None:
        made.on_conflict.action = number(messages_pb2.ConflictAction, on_conflict, "on_conflict")  # type: ignore[assignment]
    if max_wait is not None:
        if on_conflict is None:
            raise InvalidArgument("`max_wait` requires `on_conflict`")
        made.on_conflict.max_wait_ms = milliseconds(max_wait, "max_wait", positive=True)
    return made


def _kind(body: Body, option: str) -> str:
    declared = kind_of(type(body))
    if declared and option and option != declared:
        raise InvalidArgument(f"`kind` must be omitted, because the job has the kind {declared!r} (got {option!r})")

    return declared or require_text("kind", option)


def calendar_timing(calendar: str | CalendarTiming) -> message_pb2.CalendarTiming:
    """Builds the protobuf form of a message's calendar."""
    timing = calendar if isinstance(calendar, CalendarTiming) else CalendarTiming(calendar)
    return message_pb2.CalendarTiming(
        name=require_text("calendar", timing.name),
        time_zone=require_text("time_zone", timing.time_zone),
        working_time_ms=milliseconds(timing.working_time, "working_time"),
        working_days=require_integer("working_days", timing.working_days),
    )


def checked(headers: Mapping[str, str] | None) -> Mapping[str, str] | None:
    """Returns `headers`. Raises `InvalidArgument` if a name or value is not a string."""
    for key, value in (headers or {}).items():
        if not isinstance(key, str):
            raise InvalidArgument(f"`headers` keys must be strings (got {key!r})")
        require_text(f"headers[{key!r}]", value)
    return headers


def unknown_keyword(noun: str, unknown: Iterable[str], known: Iterable[str]) -> TypeError:
    """Returns the error for unknown keyword arguments. Python's own error would name an internal function."""
    return TypeError(f"unknown {noun} {min(unknown)!r}; expected one of {', '.join(known)}")


def require_text(name: str, value: object) -> str:
    """Returns `value` if it is a string.

    Otherwise, raises `InvalidArgument` with the parameter's name. Protobuf's own error would omit the name.
    """
    if not isinstance(value, str):
        raise InvalidArgument(f"`{name}` must be a str (got {value!r})")
    return value


def require_integer(name: str, value: object, minimum: int = 0) -> int:
    """Returns `value` if it fits a `uint32` and is at least `minimum`. Otherwise, raises `InvalidArgument`."""
    if isinstance(value, bool) or not isinstance(value, int) or not minimum <= value < 2**32:
        raise InvalidArgument(f"`{name}` must be a 32-bit integer of at least {minimum} (got {value!r})")
    return value


def name_of(place: str | Named) -> str:
    """Returns the name of a queue or exchange. Raises `InvalidArgument` for any other object."""
    name = place if isinstance(place, str) else getattr(place, "name", None)
    if not isinstance(name, str):
        raise InvalidArgument(f"expected a queue, an exchange or a name (got {place!r})")
    return name
