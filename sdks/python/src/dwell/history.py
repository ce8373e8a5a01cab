"""The recorded events of a message, from publishing to removal."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from dwell.enums import word
from dwell.times import from_epoch_milliseconds, optional_time
from dwell.v1 import inventory_pb2

_DISPOSITIONS = {"dead_lettered": "dead-lettered", "lost": "lost (reached no queue)", "failed": "kept as failed"}


@dataclass(frozen=True, slots=True)
class HistoryEvent:
    """An event in the history of a message."""

    kind: str
    """One of "published", "rescheduled", "delivered", "failed", "timed_out", "consumer_lost", "snoozed" and "returned".

    The final event of a message is one of "acknowledged", "recalled", "revoked", "replaced", "expired", "rejected",
    "exhausted", "evicted", "redriven", "routed", "unroutable" and "dropped", unless its `disposition` keeps the message
    in the queue. A reschedule or expiry that ends a lease is preceded by a "revoked" event that has an `attempt`.
    """
    at: datetime
    sequence: int
    """The sequence number of the message, which distinguishes messages that share an ID."""
    attempt: int
    """The delivery attempt, starting at 1, or 0 if the event does not concern a delivery."""
    due_at: datetime | None
    """The due time that was set by a publish, a reschedule or a delayed retry."""
    error: str
    """The error that the consumer reported, or empty if there is none."""
    stack_trace: str
    """The stack trace of `error`, or empty if there is none."""
    worker: str
    """The name of the worker that reported the failure, or empty if there is none."""
    user: str
    """The user who recalled, rescheduled, expired or redrove the message, or empty if there is none."""
    disposition: str | None
    """What became of the message: "dead_lettered", "lost" (it reached no queue), "retained" or "failed".

    After the last two, the message is still in the queue.
    """

    def __str__(self) -> str:
        attempt = f", attempt {self.attempt}" if self.attempt else ""
        due = f", due {_format(self.due_at)}" if self.due_at else ""
        disposition = f", {_DISPOSITIONS.get(self.disposition, self.disposition)}" if self.disposition else ""
        user = f" by {self.user}" if self.user else ""
        worker = f", worker {self.worker}" if self.worker else ""
        error = f": {self.error}" if self.error else ""
        return f"{_format(self.at)} message {self.sequence} {self.kind}{user}{attempt}{worker}{due}{disposition}{error}"


@dataclass(frozen=True, slots=True)
class History:
    """The result of `Queue.history`. `str` formats it with one event per line.

    An empty history does not prove that the message never existed; see `enabled`, `complete` and `since`.
    """

    events: tuple[HistoryEvent, ...]
    """The newest 1000 events, oldest first."""
    truncated: bool
    """True if older events were omitted from `events`."""
    enabled: bool
    """True if the queue records history."""
    complete: bool
    """True if the history covers the whole lifetime of the queue."""
    since: datetime | None
    """The start of the period that the history covers, if known."""

    def __str__(self) -> str:
        if self.events:
            return ("older events omitted\n" if self.truncated else "") + "\n".join(map(str, self.events))
        if not self.enabled:
            return "history is disabled"
        if self.complete:
            return "no record; history covers the time since the queue was created"
        return f"no record; history covers the time since {_format(self.since)}" if self.since else "no record"


def history_from_proto(response: inventory_pb2.GetHistoryResponse) -> History:
    """Converts a protobuf response to a `History`."""
    events = tuple(
        HistoryEvent(
            kind=word(inventory_pb2.HistoryEventKind, event.kind),
            at=from_epoch_milliseconds(event.at_ms),
            sequence=event.sequence,
            attempt=event.attempt,
            due_at=optional_time(event.due_at_ms),
            error=event.error,
            stack_trace=event.stack_trace,
            worker=event.worker,
            user=event.user,
            disposition=word(inventory_pb2.Disposition, event.disposition) if event.disposition else None,
        )
        for event in response.events
    )
    return History(events, response.truncated, response.enabled, response.complete, optional_time(response.since_ms))


def _format(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds")
