"""Queue settings and status."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypedDict

from dwell.enums import number
from dwell.errors import InvalidArgument
from dwell.outgoing import Named, name_of, require_integer
from dwell.rate_limits import RateLimit, rate_limit_to_proto
from dwell.times import AGING, DELAY, POSITIVE, TIMEOUT, UP_TO_A_WEEK, Duration, from_epoch_milliseconds, milliseconds
from dwell.v1 import queues_pb2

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
    """If true, messages without an ID are recorded in full. By default, only their errors are."""


class QueueSettings(TypedDict, total=False):
    """The settings of a queue. None selects the default, as does omitting a setting from `declare`."""

    attempts_max: int | None
    """The maximum number of delivery attempts before a message fails for good. 0 means unlimited."""
    backoff: Backoff | None
    """The delay before a failed message is retried. By default, there is no delay."""
    failed: bool | FailedSettings | None
    """Whether messages that are rejected or run out of attempts are kept for `Queue.retry`, as they are by default.

    Cannot be combined with `dead_letter`.
    """
    dead_letter: str | Named | DeadLetter | None
    """The destination for messages that expire, are rejected or run out of attempts.

    A string names a queue. An exchange handle is equivalent to `DeadLetter(exchange)`.
    """
    dead_letter_strategy: Literal["at_least_once", "at_most_once"] | None
    """Whether an unroutable dead letter is retained in this queue until it can be routed (the default) or dropped."""
    default_delay: Duration | None
    """The delay for messages published without `delay` or `due_at`."""
    message_ttl: Duration | None
    """How long a message can remain in the queue before it expires, measured from when it becomes ready."""
    messages_max: int | None
    """The maximum number of messages in any state except failed."""
    bytes_max: int | None
    """The maximum total size of bodies and headers, in bytes."""
    overflow: Literal["reject", "drop_head", "dead_letter_head"] | None
    """The behavior when the queue is full. By default, new messages are rejected."""
    priority_max: int | None
    """The maximum priority. Higher priorities are capped at this value. Immutable."""
    aging: Duration | None
    """The waiting time that is worth one priority level."""
    dedupe_window: Duration | None
    """How long the queue remembers each `dedupe_id` for duplicate detection. Defaults to 5 minutes."""
    work_timeout: Duration | None
    """The processing time limit. A message is redelivered unless it is acked, nacked or rejected within this time.

    By default, there is no limit while the consumer is alive. With a limit, consumers do not prefetch, so the time
    starts when a handler does.
    """
    lease_timeout: Duration | None
    """How long a message returned by `receive` stays leased before it is redelivered. Defaults to 30 seconds."""
    single_active_consumer: bool | None
    """If true, a single consumer receives all messages until that consumer disconnects. Cannot be changed later."""
    paused: bool | None
    """If true, the queue delivers no messages."""
    idle_ttl: Duration | None
    """The idle timeout. The queue is deleted if it is empty and has been unused for this long."""
    idle_discards: bool | None
    """If true, the queue is deleted after `idle_ttl` even if it still contains messages."""
    auto_delete: bool | None
    """If true, the queue and its messages are deleted when its last consumer disconnects."""
    rate_limit: str | RateLimit | None
    """The maximum delivery rate across all consumers, such as "100/s" or "10/5m"."""
    concurrency_max: int | None
    """The maximum number of messages leased at a time across all consumers, up to 1,000,000. 0 means unlimited."""
    group_rate_limit: str | RateLimit | None
    """The maximum delivery rate for each `group`. A group that is at its limit does not delay other messages."""
    group_concurrency_max: int | None
    """The maximum number of messages leased at a time per `group`, up to 1,000,000. The default of 1 keeps order."""
    round_robin: bool | None
    """If true, groups take turns, so that a group with a large backlog does not delay the others."""
    history: bool | HistorySettings | None
    """The settings for `Queue.history`, or False to disable it. By default, it covers messages that have an ID."""


_DURATION_LIMITS = {
    "default_delay": DELAY,
    "message_ttl": DELAY,
    "aging": AGING,
    "dedupe_window": UP_TO_A_WEEK,
    "work_timeout": TIMEOUT,
    "lease_timeout": TIMEOUT,
    "idle_ttl": DELAY,
}
_RETENTION = DELAY._replace(min_ms=1000, allows_zero=True)
_HISTORY_BYTES = (4 * 1024, 1024**3)
_INTEGER_MAX = {"concurrency_max": 1_000_000, "group_concurrency_max": 1_000_000}
_ENUMS = {"overflow": queues_pb2.Overflow, "dead_letter_strategy": queues_pb2.DeadLetterStrategy}
_PROTO_FIELD_NAMES = {"attempts_max": "attempts_max", "dead_letter": "dead_letter"}


def queue_settings(settings: QueueSettings) -> tuple[queues_pb2.QueueSettings, list[str]]:
    """Returns the protobuf settings and the names of the fields that are set.

    Raises `TypeError` for an unknown setting, and `InvalidArgument` for an invalid value.
    """
    fields: dict[str, Any] = {}
    for name, value in settings.items():
        if name not in QueueSettings.__annotations__:
            raise TypeError(
                f"unknown queue setting {name!r}; expected one of {', '.join(QueueSettings.__annotations__)}"
            )
        field = f"{name}_ms" if name in _DURATION_LIMITS else _PROTO_FIELD_NAMES.get(name, name)
        try:
            fields[field] = None if value is None else _value(name, value)
            # Check each field separately, because protobuf's errors do not name it.
            queues_pb2.QueueSettings(**{field: fields[field]})
        except InvalidArgument:
            raise
        except (TypeError, ValueError) as error:
            raise InvalidArgument(f"`{name}` cannot be {value!r}; see `dwell.QueueSettings`") from error
    return queues_pb2.QueueSettings(**fields), list(fields)


def _value(name: str, value: Any) -> Any:
    if name in _DURATION_LIMITS:
        return milliseconds(value, name, _DURATION_LIMITS[name])
    if name in _INTEGER_MAX:
        return require_integer(name, value, 0, _INTEGER_MAX[name])
    if name in ("rate_limit", "group_rate_limit"):
        return rate_limit_to_proto(value, name)
    match value:
        case bool() if name == "failed":
            return queues_pb2.FailedSettings(discard=not value)
        case FailedSettings():
            retention_ms = milliseconds(value.retention, "failed.retention", _RETENTION)
            return queues_pb2.FailedSettings(retention_ms=retention_ms, bytes_max=value.bytes_max)
        case bool() if name == "history":
            return None if value else queues_pb2.HistorySettings(disabled=True)
        case HistorySettings():
            return queues_pb2.HistorySettings(
                retention_ms=milliseconds(value.retention, "history.retention", _RETENTION),
                bytes_max=value.bytes_max and require_integer("history.bytes_max", value.bytes_max, *_HISTORY_BYTES),
                all_messages=value.all_messages,
            )
        case Backoff():
            return queues_pb2.Backoff(
                kind=number(queues_pb2.BackoffKind, value.kind, "kind"),  # type: ignore[arg-type]
                base_ms=milliseconds(value.base, "base", POSITIVE),
                cap_ms=milliseconds(value.cap, "cap"),
                jitter_percent=value.jitter_percent,
            )
        case DeadLetter():
            return queues_pb2.DeadLetter(exchange=name_of(value.exchange), routing_key=value.routing_key)
    if name == "dead_letter":
        if getattr(value, "binding_field", None) == "to_exchange":
            return queues_pb2.DeadLetter(exchange=name_of(value))
        return queues_pb2.DeadLetter(routing_key=name_of(value))
    return number(_ENUMS[name], value, name) if name in _ENUMS else value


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
    problems: tuple[str, ...]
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
        problems=tuple(queue.problems),
        settings=queue.settings,
        totals=queue.totals,
        policy=queue.policy or None,
        operator_policy=queue.operator_policy or None,
        deliverable=queue.deliverable,
        history_bytes=queue.history_bytes,
        has_suspect=queue.has_suspect,
    )


def log_warnings(kind: str, name: str, warnings: Iterable[str]) -> None:
    """Logs the server's warnings about a declaration that succeeded but may cause message loss."""
    for warning in warnings:
        _log.warning("%s %s: %s", kind, name, warning)
