"""Results of publishing, recalling, rescheduling, expiring, retrying and moving messages."""

from collections.abc import Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Literal, cast

from dwell.enums import word
from dwell.errors import QueueFull, Unroutable
from dwell.received import Handle, handle_from_proto
from dwell.times import from_epoch_milliseconds
from dwell.v1 import inventory_pb2, messages_pb2

type Outcome = Literal[
    "done",
    "leased",
    "revoked",
    "replaced",
    "gone",
    "unknown",
    "recalled",
    "acknowledged",
    "expired",
    "discarded",
    "routed",
    "retry_cancelled",
    "failed",
    "held",
    "unspecified",
]
"""The outcome of recalling, rescheduling, expiring or retrying one message.

- "done": the operation succeeded. For a recall, this also means that no handler ever received the job.
- "leased": a consumer holds the message, which is unchanged.
- "held": a delayed exchange holds the message, which is unchanged. Repeat the call in its `holding_queue`,
  where "done" speaks only of the held messages. Other messages with the ID may have been changed, or have run.
- "revoked": the operation ended a consumer's lease, so a handler may have started or may still be running.
  A recall also has this outcome if it removed a message whose earlier lease was revoked, timed out or was lost.
- "retry_cancelled": the message was recalled while it waited for another attempt, so a handler had received it. This is
  also the outcome if a restore may have lost its delivery.
- "failed": the job has failed. A recall has removed it, and a reschedule or an expiry has left it unchanged.
- "unknown": there is no record of the message. For a retry, it is not a failed job.
- "recalled", "replaced", "acknowledged", "expired", "discarded": the message was already removed for this reason.
  For a retry, "expired" and "replaced" mean that the job stays where it is.
- "routed": the message has left its delayed exchange. Select it by ID in its destination queue.
- "gone": the message is not in the queue, and any outcome is too old to be listed here. See `Queue.history`.
"""


@dataclass(frozen=True, slots=True)
class ConflictResult:
    """The effect on one queue of a publish with `on_conflict`."""

    outcome: str
    """One of the following:

    - "inserted": no message had the ID, so the new message was stored.
    - "kept": the waiting message is unchanged, and the new message was dropped.
    - "replaced": the new message was stored in place of the waiting message.
    - "rescheduled": the waiting message has a new due time.
    - "successor": a message with the ID is leased. The new message was stored and waits for that lease to end.
    """
    due_at: datetime
    """The due time of the message that is now waiting, in UTC."""
    capped: bool
    """True if `max_wait` shortened the delay."""


@dataclass(frozen=True, slots=True)
class Published:
    """The result of a successful publish."""

    handles: tuple[Handle, ...]
    """Identifies the message in each destination queue. Empty only if a non-mandatory message was unroutable."""
    duplicate: bool = False
    """True if the message was dropped as a duplicate (same `dedupe_id`). `handles` then refers to the original."""
    original_state: str = ""
    """If the message is a duplicate, the state of the original message: "scheduled", "ready", "leased" or "gone"."""
    conflicts: tuple[ConflictResult, ...] = ()
    """The effect of `on_conflict` in each destination queue, in the order of `handles`. Empty without that option."""
    due_at: datetime | None = None
    """The due time that `calendar` resulted in, or None without that option. A duplicate has that of its original."""

    @property
    def conflict(self) -> ConflictResult | None:
        """The effect of `on_conflict` in the first destination queue, or None without that option."""
        return self.conflicts[0] if self.conflicts else None

    @property
    def handle(self) -> Handle:
        """The identifier of the message in its first destination queue."""
        return self.handles[0]


def published(result: messages_pb2.PublishResult, *, mandatory: bool = True) -> Published:
    """Converts the protobuf result of a publish.

    Raises `QueueFull` if the message was rejected, and `Unroutable` if it is mandatory and matched no queue.
    """
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_REJECTED:
        raise QueueFull(result.rejected_by, result.explanation)
    # A result without a handle means that nothing was stored, regardless of the reported outcome.
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_UNROUTABLE or not result.HasField("handle"):
        if mandatory:
            raise Unroutable("message not stored: it matched no queue; check the exchange's bindings")
        return Published(())
    handles: tuple[Handle, ...] = (handle_from_proto(result.handle),)
    if additional := result.additional:
        handles += tuple(handle_from_proto(copy.handle) for copy in additional)
    due_at = _calendar_due_time(result.due_at_ms)
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_DUPLICATE:
        original_state = word(messages_pb2.OriginalState, result.original_state)
        return Published(handles, duplicate=True, original_state=original_state, due_at=due_at)
    if result.HasField("conflict"):
        conflicts = (result.conflict, *(copy.conflict for copy in additional))
        return Published(handles, conflicts=tuple(map(_conflict_result, conflicts)), due_at=due_at)
    return Published(handles, due_at=due_at)


def _calendar_due_time(due_at_ms: int) -> datetime | None:
    return from_epoch_milliseconds(due_at_ms) if due_at_ms else None


def _conflict_result(result: messages_pb2.ConflictResult) -> ConflictResult:
    outcome = word(messages_pb2.ConflictOutcome, result.outcome)
    return ConflictResult(outcome, from_epoch_milliseconds(result.due_at_ms), result.capped)


@dataclass(frozen=True, slots=True)
class MessageOutcome:
    """The outcome for one message of a `Mutation`."""

    handle: Handle | None
    """None if no message has the ID."""
    outcome: Outcome
    holding_queue: str = ""
    """With the outcome "held", the queue in which the delayed exchange keeps the message."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """The result of `recall`, `reschedule`, `expire` or `retry`. Truthy only if `outcome` is "done"."""

    outcomes: tuple[MessageOutcome, ...]
    """The outcome for each message, oldest first. An unknown ID yields a single entry with no handle."""
    due_at: datetime | None = None
    """The due time that the `calendar` of a reschedule resulted in, or None without one."""

    def __bool__(self) -> bool:
        return self.outcome == "done"

    @property
    def outcome(self) -> Outcome:
        """A summary of `outcomes`, which is "done" only if all of them are.

        Otherwise, it is "leased" if any is, then "held" if any is, or else the newest outcome that is not "done".
        """
        others = [one.outcome for one in self.outcomes if one.outcome != "done"]
        if "leased" in others:
            return "leased"
        if "held" in others:
            return "held"
        return others[-1] if others else "done"


def mutation(mutated: Sequence[inventory_pb2.MutationResult], due_at_ms: int = 0) -> Mutation:
    """Converts protobuf mutation results to a `Mutation`."""
    return Mutation(
        tuple(
            MessageOutcome(
                handle_from_proto(one.handle) if one.HasField("handle") else None,
                cast(Outcome, word(inventory_pb2.MutationOutcome, one.outcome)),
                one.holding_queue,
            )
            for one in mutated
        ),
        _calendar_due_time(due_at_ms),
    )


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a bulk operation such as `recall_matching`.

    Like a `Mutation`, it is truthy only if every match had the outcome "done": the operation is `complete`, and
    `revoked`, `retries_cancelled` and `failed_removed` are 0.
    """

    complete: bool = False
    """True if the operation has finished, skipped no message or queue, and cannot have missed a match."""
    examined: int = 0
    """The number of messages scanned."""
    matched: int = 0
    """The number of messages that were changed, or would be in a dry run, plus `skipped`."""
    mutated: int = 0
    """The number of messages that were recalled, rescheduled, expired, retried or moved. Always 0 in a dry run."""
    revoked: int = 0
    """The number of `mutated` messages whose lease was revoked or lost. Their handlers may still be running."""
    retries_cancelled: int = 0
    """The number of recalled messages that waited for another attempt, so a handler had received them."""
    failed_removed: int = 0
    """The number of recalled messages that were failed jobs."""
    unchanged: int = 0
    """The number of messages that were not rescheduled because they were already due at the requested time."""
    skipped: int = 0
    """The sum of `leased`, `held`, `failed`, `expired`, `queue_missing`, `queue_full` and `superseded`."""
    leased: int = 0
    """The number of matches skipped because they are leased to a consumer."""
    held: int = 0
    """The number of matches skipped because a delayed exchange holds them. Repeat the call in `holding_queues`."""
    holding_queues: tuple[str, ...] = ()
    """The queues that contain the `held` messages. At most 20 are listed."""
    failed: int = 0
    """The number of failed jobs that a reschedule or an expiry skipped. Only a retry revives them."""
    expired: int = 0
    """The number of matches that a retry or a move skipped because their deadline has passed."""
    queue_missing: int = 0
    """The number of dead letters that a retry skipped because their original queue no longer exists."""
    queue_full: int = 0
    """The number of matches that a retry or a move skipped because the destination is full."""
    superseded: int = 0
    """The number of matches whose place a newer message with their ID takes. Only a reschedule removes them."""
    queues_denied: int = 0
    """The number of non-empty queues that an operation on all queues skipped for lack of permission."""
    may_be_incomplete: bool = False
    """True if the operation may have missed messages that moved between queues or were replaced."""
    due_at: datetime | None = None
    """The due time that the `calendar` of a reschedule resulted in, or None without one."""

    def __bool__(self) -> bool:
        return self.complete and not (self.revoked or self.retries_cancelled or self.failed_removed)


def progress(step: inventory_pb2.MutationProgress) -> Progress:
    """Converts a protobuf progress report to a `Progress`."""
    names = (field.name for field in fields(Progress) if field.name not in ("complete", "due_at"))
    values = {name: getattr(step, name) for name in names}
    values["holding_queues"] = tuple(step.holding_queues)
    complete = step.done and not (step.skipped or step.queues_denied or step.may_be_incomplete)
    return Progress(complete=complete, due_at=_calendar_due_time(step.due_at_ms), **values)
