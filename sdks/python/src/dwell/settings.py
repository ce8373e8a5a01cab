"""Queue settings and status."""

import dataclasses
import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper

from dwell.enums import number, word
from dwell.errors import InvalidArgument
from dwell.outgoing import Named, name_of, unknown_keyword
from dwell.rate_limits import RateLimit, parse_rate_limit
from dwell.times import Duration, epoch_milliseconds, from_epoch_milliseconds, milliseconds, optional_time
from dwell.v1 import queue_health_pb2, queues_pb2
from dwell.v1.scalar_settings import ScalarSettings

_log = logging.getLogger("dwell")


@dataclass(frozen=True, slots=True)
class Backoff:
    """A policy for the delay between retries. Created by `fixed`, `linear` or `exponential`."""

    kind: Literal["fixed", "linear", "exponential"]
    base: Duration
    cap: Duration = 0
    jitter_percent: int = 0


def fixed(base: Duration, *, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff with a constant delay, randomly shortened by up to `jitter_percent` percent."""
    return Backoff("fixed", base, 0, jitter_percent)


def linear(base: Duration, *, cap: Duration = 0, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff that grows by `base` with each retry, up to `cap` (0 means 10 years)."""
    return Backoff("linear", base, cap, jitter_percent)


def exponential(base: Duration, *, cap: Duration = 0, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff that starts at `base` and doubles with each retry, up to `cap` (0 means 10 years)."""
    return Backoff("exponential", base, cap, jitter_percent)


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """A dead-letter exchange and routing key. If `routing_key` is None, each message keeps its own key."""

    exchange: str | Named
    routing_key: str | None = None


@dataclass(frozen=True, slots=True)
class FailedSettings:
    """The limits on a queue's failed messages. The oldest are dropped at either limit."""

    retention: Duration = 0
    """The time for which a failed message is kept, from 1 second to 10 years. 0 means 7 days."""
    bytes_max: int = 0
    """The maximum total size, at least 4 KiB. 0 means 256 MiB."""


@dataclass(frozen=True, slots=True)
class HistorySettings:
    """The retention and scope of a queue's message history. The oldest events are deleted at either limit."""

    retention: Duration = 0
    """The maximum age of an event, from 1 second to 10 years. 0 means 7 days."""
    bytes_max: int = 0
    """The maximum size of the history, from 4 KiB to 1 GiB. 0 means 16 MiB."""
    all_messages: bool = False
    """If true, messages without an ID are recorded in full. By default, they are from their first failure."""


@dataclass(frozen=True, slots=True)
class PushSettings:
    """The HTTP endpoint of a queue. A 2xx response acknowledges a message, and any other result is a failed attempt."""

    url: str = dataclasses.field(repr=False)
    """The URL, which the server's `push_allow` setting must permit. Its query cannot be read back."""
    secret: str = dataclasses.field(default="", repr=False)
    """The signing secret: `whsec_` followed by 24 to 64 bytes in base64. If empty, the queue keeps its secret.

    If the queue has none, the server generates one: see `Queue.push_secret`. It cannot be read back. `declare` raises
    `AlreadyExists` if the queue has the same version and another secret.
    """
    keep_previous_secret: bool = False
    """If true, the replaced secret signs too. Set it to start a rotation, and clear it to end one."""
    take_ownership: bool = False
    """If true, `update` makes the caller the owner even if the URL is unchanged, which restarts a suspended push."""
    concurrency: int = 0
    """The maximum number of requests in progress, at most 1,000. 0 means 16."""
    timeout: Duration = 0
    """The time limit of each request, from 100 ms to 30 minutes. 0 means 30 seconds."""
    format: Literal["raw", "envelope"] | None = None
    """The format of the request body. By default, it is an envelope."""
    retry_after_max: Duration = 0
    """The longest delay that a `Retry-After` header can request, at most 7 days. 0 means 1 hour."""
    unsigned: bool = False
    """If true, requests have no signature. Cannot be combined with `secret`."""
    headers: Mapping[str, str] = dataclasses.field(default_factory=dict, repr=False, hash=False)
    """The HTTP headers of every request, such as the endpoint's credential. The values cannot be read back.

    An empty value keeps the current one, unless the URL changes.
    """
    message_headers: Sequence[str] = ()
    """The names of the HTTP headers that a message may set with `dwell-push-header-NAME`."""


class QueueSettings(ScalarSettings, total=False):
    """The settings of a queue. None selects the default, as does omitting a setting from `declare`.

    The scalar settings, such as `attempts_max` and `work_timeout`, are generated from the API and inherited.
    """

    backoff: Backoff | None
    """The delay before a failed message is retried.

    By default, a worker waits one second, and doubles that up to a minute, whereas `Message.nack` has no delay.
    """
    failed: bool | FailedSettings | None
    """Whether messages that are rejected or run out of attempts are kept for `Queue.retry`, as they are by default.

    Cannot be combined with `dead_letter`.
    """
    dead_letter: str | Named | DeadLetter | None
    """The destination for messages that expire, are rejected or run out of attempts.

    A string names a queue. An exchange handle is equivalent to `DeadLetter(exchange)`.
    """
    rate_limit: str | RateLimit | None
    """The maximum delivery rate across all consumers, such as "100/s" or "10/5m"."""
    group_rate_limit: str | RateLimit | None
    """The maximum delivery rate for each `group`. A group that is at its limit does not delay other messages."""
    history: bool | HistorySettings | None
    """The settings for `Queue.history`, or False to disable it. By default, it covers messages that have an ID."""
    push: PushSettings | None
    """The endpoint to which the cluster posts each due message. Requires read permission on the queue."""


FIELDS = {field.name.removesuffix("_ms"): field for field in queues_pb2.QueueSettings.DESCRIPTOR.fields}
"""The protobuf field of each setting."""


def queue_settings(settings: QueueSettings) -> tuple[queues_pb2.QueueSettings, list[str]]:
    """Returns the protobuf settings and the names of the fields that are set. The server checks their ranges.

    Raises `TypeError` for an unknown setting, and `InvalidArgument` for a value of the wrong type.
    """
    known = QueueSettings.__annotations__
    if unknown := settings.keys() - known:
        raise unknown_keyword("queue setting", unknown, known)
    fields = {FIELDS[name].name: setting_to_proto(name, value, name) for name, value in settings.items()}
    return queues_pb2.QueueSettings(**fields), list(fields)


def setting_to_proto(name: str, value: object, parameter: str) -> Any:
    """Returns the protobuf value of a setting. Raises `InvalidArgument`, naming `parameter`, if there is none."""
    try:
        converted = None if value is None else _convert(FIELDS[name], value, parameter)
        # Check each field separately, because protobuf's errors do not name it.
        fields: dict[str, Any] = {FIELDS[name].name: converted}
        queues_pb2.QueueSettings(**fields)
    except InvalidArgument:
        raise
    except (TypeError, ValueError) as error:
        # A dictionary in place of `PushSettings` may contain a secret.
        shown = "a dict" if isinstance(value, dict) else repr(value)
        raise InvalidArgument(f"`{parameter}` cannot be {shown}; see `dwell.QueueSettings`") from error
    return converted


def _convert(field: Any, value: Any, parameter: str) -> Any:
    if field.name.endswith("_until_ms"):
        return epoch_milliseconds(value, parameter)
    if field.name.endswith("_ms"):
        return milliseconds(value, parameter)
    if field.enum_type:
        return 0 if value is None else number(EnumTypeWrapper(field.enum_type), value, parameter)
    if field.message_type and field.message_type.GetOptions().map_entry:
        return dict(value)
    if field.name == "message_headers" and isinstance(value, str):
        raise InvalidArgument(f"`{parameter}` must be a list of names (got {value!r})")
    if not field.message_type:
        if isinstance(value, bool) != (field.type == field.TYPE_BOOL):
            raise TypeError("booleans and integers are not interchangeable")
        return value
    match field.message_type.name, value:
        case "FailedSettings", bool():
            return {"discard": not value}
        case "HistorySettings", bool():
            return None if value else {"disabled": True}
        case "DeadLetter", DeadLetter():
            return queues_pb2.DeadLetter(exchange=name_of(value.exchange), routing_key=value.routing_key)
        case "DeadLetter", _:
            is_exchange = getattr(value, "binding_field", None) == "to_exchange"
            return {"exchange" if is_exchange else "routing_key": name_of(value)}
        case "RateLimit", _:
            value = parse_rate_limit(value, parameter)
    # Each remaining class has the name and the fields of its protobuf message.
    if type(value).__name__ != field.message_type.name:
        raise TypeError(f"expected {field.message_type.name}")
    return {
        part.name: _convert(part, getattr(value, name), f"{parameter}.{name}")
        for part in field.message_type.fields
        if hasattr(value, name := part.name.removesuffix("_ms"))
    }


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """A snapshot of a queue's state."""

    name: str
    scheduled: int
    """The number of messages that are not yet due."""
    ready: int
    """The number of messages waiting for a consumer."""
    leased: int
    """The number of messages held by consumers."""
    failed: int
    """The number of messages that were rejected or ran out of attempts, and are kept."""
    retained: int
    """The number of dead letters that are kept in this queue until they can be routed."""
    bytes: int
    """The total size of all bodies and headers."""
    consumers: int
    created_at: datetime
    warnings: tuple[str, ...]
    """Human-readable descriptions of configuration problems that cause messages to be lost or retained."""
    settings: queues_pb2.QueueSettings
    """The settings in protobuf form, with defaults filled in."""
    totals: queues_pb2.QueueTotals
    """Cumulative counters since the queue was declared, in protobuf form."""
    policy: str | None = None
    """The name of the policy that applies to the queue. `settings` includes its effect."""
    operator_policy: str | None = None
    deliverable: int = 0
    """The number of ready messages that additional workers could start, given the queue's limits and groups."""
    history_bytes: int = 0
    """The size of the queue's message history."""
    has_suspect: bool = False
    """True if a message that may have crashed a consumer waits for an idle consumer."""
    version: int = 0
    """The highest version with which the queue has been declared."""
    status: str = "healthy"
    """One of "stalled", "failing", "late", "paused", "closed", "waiting" and "healthy"."""
    cause: str | None = None
    """The main reason for the status, such as "no_consumers"."""
    explanation: str = ""
    """The status, its cause and the remedy, in sentences."""
    opens_at: datetime | None = None
    """The time at which delivery resumes, if the queue's calendar is closed or `paused_until` has not passed."""


def queue_info(queue: queues_pb2.Queue) -> QueueInfo:
    """Converts a protobuf queue to a `QueueInfo`."""
    return QueueInfo(
        name=queue.name,
        scheduled=queue.counts.scheduled,
        ready=queue.counts.ready,
        leased=queue.counts.leased,
        failed=queue.counts.failed,
        retained=queue.counts.retained,
        bytes=queue.counts.bytes,
        consumers=queue.consumers,
        created_at=from_epoch_milliseconds(queue.created_at_ms),
        warnings=tuple(queue.warnings),
        settings=queue.settings,
        totals=queue.totals,
        policy=queue.policy or None,
        operator_policy=queue.operator_policy or None,
        deliverable=queue.deliverable,
        history_bytes=queue.history_bytes,
        has_suspect=queue.has_suspect,
        version=queue.version,
        status=word(queue_health_pb2.QueueStatus, queue.health.status),
        cause=word(queue_health_pb2.WaitCause, queue.health.cause) if queue.health.cause else None,
        explanation=queue.health.explanation,
        opens_at=optional_time(queue.health.opens_at_ms),
    )


def log_warnings(kind: str, name: str, warnings: Iterable[str]) -> None:
    """Logs the server's warnings about a declaration that succeeded but may cause message loss."""
    for warning in warnings:
        _log.warning("%s %s: %s", kind, name, warning)
