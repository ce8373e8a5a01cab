"""The recorded events of a message, from publishing to removal."""

from dataclasses import dataclass
from datetime import datetime

from dwell.enums import word
from dwell.received import Handle, handle_from_proto
from dwell.times import from_epoch_milliseconds, optional_time
from dwell.v1 import inventory_pb2, message_pb2

_DISPOSITIONS = {"dead_lettered": "dead-lettered", "lost": "lost (reached no queue)", "failed": "kept as failed"}


@dataclass(frozen=True, slots=True)
class HistoryEvent:
    """An event in the history of a message."""

    kind: str
    """One of "published", "rescheduled", "delivered", "failed", "timed_out", "consumer_lost", "snoozed" and "returned".

    The final event of a message is one of "acknowledged", "recalled", "revoked", "replaced", "expired", "rejected",
    "exhausted", "evicted", "moved", "routed", "unroutable" and "dropped", unless its `disposition` keeps the message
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
    """The user who recalled, rescheduled, expired, retried or moved the message, or empty if there is none."""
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


@dataclass(frozen=True, slots=True)
class LastFailure:
    """A summary of a message's last failure."""

    queue: str
    """The queue in which the message failed."""
    reason: str | None
    """The reason that the queue gave up, as in `Death.reason`, or None if the message is being retried."""
    error: str
    """The first 256 bytes of the error."""
    worker: str
    at: datetime
    attempts: int
    """The number of failed attempts, including those in earlier queues."""
    error_group: str
    """An ID shared by failures that differ only in numbers or IDs."""


@dataclass(frozen=True, slots=True)
class JobStage:
    """A job's stay in one queue."""

    handle: Handle | None
    """The message, or None if the queue was deleted or the user has no permission on it."""
    state: str | None
    """The state of the message, or None if it has left the queue."""
    events: tuple[HistoryEvent, ...]
    """The recorded events, oldest first."""
    gap: str | None
    """The reason that attempts may be missing, if any: "disabled", "trimmed", "queue_deleted" or "denied"."""
    last_failure: LastFailure | None
    """The failure that explains `state`. It is known even without history."""


@dataclass(frozen=True, slots=True)
class JobHistory:
    """The result of `Queue.job_history`."""

    stages: tuple[JobStage, ...]
    """The job's stays in queues, oldest first."""
    truncated: bool
    """True if the job has more than 100 stages, 1000 events or 1 MiB of stack traces."""


def history_from_proto(response: inventory_pb2.GetHistoryResponse) -> History:
    """Converts a protobuf response to a `History`."""
    events = tuple(map(_event, response.events))
    return History(events, response.truncated, response.enabled, response.complete, optional_time(response.since_ms))


def job_history_from_proto(response: inventory_pb2.GetJobHistoryResponse) -> JobHistory:
    """Converts a protobuf response to a `JobHistory`."""
    stages = tuple(
        JobStage(
            handle=handle_from_proto(stage.handle) if stage.HasField("handle") else None,
            state=word(message_pb2.MessageState, stage.state) if stage.state else None,
            events=tuple(map(_event, stage.events)),
            gap=word(inventory_pb2.HistoryGap, stage.gap) if stage.gap else None,
            last_failure=last_failure_from_proto(stage.last_failure) if stage.HasField("last_failure") else None,
        )
        for stage in response.stages
    )
    return JobHistory(stages, response.truncated)


def last_failure_from_proto(failure: inventory_pb2.LastFailure) -> LastFailure:
    """Converts a protobuf failure to a `LastFailure`."""
    return LastFailure(
        queue=failure.queue,
        reason=word(message_pb2.DeathReason, failure.reason) if failure.reason else None,
        error=failure.error,
        worker=failure.worker,
        at=from_epoch_milliseconds(failure.at_ms),
        attempts=failure.attempts,
        error_group=failure.error_group,
    )


def _event(event: inventory_pb2.HistoryEvent) -> HistoryEvent:
    return HistoryEvent(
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


def _format(time: datetime) -> str:
    return time.isoformat(timespec="milliseconds")
