"""Queue settings and status."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypedDict

from dwell.enums import number
from dwell.outgoing import Named, name_of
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


def fixed(wait: Duration, *, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff with a constant delay, randomly shortened by up to `jitter_percent` percent."""
    return Backoff("fixed", wait, 0, jitter_percent)


def linear(first: Duration, *, cap: Duration = 0, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff that grows by `first` with each retry, up to `cap` (0 means 10 years)."""
    return Backoff("linear", first, cap, jitter_percent)


def exponential(first: Duration, *, cap: Duration = 0, jitter_percent: int = 0) -> Backoff:
    """Returns a backoff that starts at `first` and doubles with each retry, up to `cap` (0 means 10 years)."""
    return Backoff("exponential", first, cap, jitter_percent)


@dataclass(frozen=True, slots=True)
class DeadLetters:
    """A dead-letter exchange and routing key. If `key` is None, each message keeps its own key."""

    exchange: str | Named
    key: str | None = None


class QueueSettings(TypedDict, total=False):
    """The settings of a queue. If a setting is omitted, the feature is disabled or the server's default applies."""

    attempts: int
    """The maximum number of delivery attempts before a message is dead-lettered. 0 means unlimited."""
    backoff: Backoff
    """The delay before a failed message is retried. By default, there is no delay."""
    dead_letters: str | Named | DeadLetters
    """The destination for messages that expire, are rejected or run out of attempts. By default, they are dropped."""
    dead_letter_strategy: Literal["at_least_once", "at_most_once"]
    """Whether an unroutable dead letter is retained in this queue until it can be routed (the default) or dropped."""
    default_delay: Duration
    """The delay for messages published without `delay` or `at`."""
    message_ttl: Duration
    """How long a message can remain in the queue before it expires, measured from when it becomes ready."""
    messages_max: int
    """The maximum number of messages in any state."""
    bytes_max: int
    """The maximum total size of bodies and headers, in bytes."""
    overflow: Literal["reject", "drop_head", "dead_letter_head"]
    """The behavior when the queue is full. By default, new messages are rejected."""
    priority_max: int
    """The maximum priority. Higher priorities are capped at this value. Immutable."""
    aging: Duration
    """The interval at which a ready message's priority increases by one while it waits for a consumer."""
    dedupe_window: Duration
    """How long the queue remembers each `dedupe_id` for duplicate detection. Defaults to 5 minutes."""
    work_timeout: Duration
    """The processing time limit. A message is redelivered unless it is acked, nacked or rejected within this time.

    By default, there is no limit while the consumer is alive.
    """
    lease_timeout: Duration
    """How long a message returned by `receive` stays leased before it is redelivered. Defaults to 30 seconds."""
    single_active_consumer: bool
    """If true, a single consumer receives all messages until that consumer disconnects. Cannot be changed later."""
    paused: bool
    """If true, the queue delivers no messages."""
    idle_ttl: Duration
    """The idle timeout. The queue is deleted if it is empty and has been unused for this long."""
    idle_discards: bool
    """If true, the queue is deleted after `idle_ttl` even if it still contains messages."""
    auto_delete: bool
    """If true, the queue and its messages are deleted when its last consumer disconnects."""


_DURATION_LIMITS = {
    "default_delay": DELAY,
    "message_ttl": DELAY,
    "aging": AGING,
    "dedupe_window": UP_TO_A_WEEK,
    "work_timeout": TIMEOUT,
    "lease_timeout": TIMEOUT,
    "idle_ttl": DELAY,
}
_ENUMS = {"overflow": queues_pb2.Overflow, "dead_letter_strategy": queues_pb2.DeadLetterStrategy}
_PROTO_FIELD_NAMES = {"attempts": "attempts_max", "dead_letters": "dead_letter"}


def queue_settings(settings: QueueSettings) -> tuple[queues_pb2.QueueSettings, list[str]]:
    """Returns the protobuf settings and the names of the fields that are set.

    Raises `TypeError` for an unknown setting.
    """
    fields: dict[str, Any] = {}
    for name, value in settings.items():
        if name not in QueueSettings.__annotations__:
            raise TypeError(
                f"unknown queue setting {name!r}; expected one of {', '.join(QueueSettings.__annotations__)}"
            )
        if name in _DURATION_LIMITS:
            fields[f"{name}_ms"] = milliseconds(value, name, _DURATION_LIMITS[name])  # type: ignore[arg-type]
        else:
            fields[_PROTO_FIELD_NAMES.get(name, name)] = _value(name, value)
    return queues_pb2.QueueSettings(**fields), list(fields)


def _value(name: str, value: Any) -> Any:
    match value:
        case Backoff():
            return queues_pb2.Backoff(
                kind=number(queues_pb2.BackoffKind, value.kind, "kind"),  # type: ignore[arg-type]
                base_ms=milliseconds(value.base, "wait" if value.kind == "fixed" else "first", POSITIVE),
                cap_ms=milliseconds(value.cap, "cap"),
                jitter_percent=value.jitter_percent,
            )
        case DeadLetters():
            return queues_pb2.DeadLetter(exchange=name_of(value.exchange), routing_key=value.key)
    if name == "dead_letters":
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


def queue_info(queue: queues_pb2.Queue) -> QueueInfo:
    """Converts a protobuf queue to a `QueueInfo`."""
    return QueueInfo(
        name=queue.name,
        scheduled=queue.counts.scheduled,
        ready=queue.counts.ready,
        leased=queue.counts.leased,
        retained=queue.counts.retained,
        bytes=queue.counts.bytes,
        consumers=queue.consumers,
        created_at=from_epoch_milliseconds(queue.created_at_ms),
        problems=tuple(queue.problems),
        settings=queue.settings,
        totals=queue.totals,
        policy=queue.policy or None,
        operator_policy=queue.operator_policy or None,
    )


def log_warnings(kind: str, name: str, warnings: Iterable[str]) -> None:
    """Logs the server's warnings about a declaration that succeeded but may cause message loss."""
    for warning in warnings:
        _log.warning("%s %s: %s", kind, name, warning)
