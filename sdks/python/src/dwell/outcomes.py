"""Results of publishing, recalling, rescheduling and expiring messages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Literal, TypeAlias, cast

from dwell.enums import word
from dwell.errors import QueueFull, Unroutable
from dwell.received import Handle, handle_from_proto
from dwell.times import from_epoch_milliseconds
from dwell.v1 import inventory_pb2, messages_pb2

Outcome: TypeAlias = Literal[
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
    "unspecified",
]
"""The outcome of recalling, rescheduling or expiring one message.

- "done": the operation succeeded.
- "leased": a consumer holds the message.
- "revoked": the operation ended a consumer's lease, so a handler may have started or may still be running.
  A recall also has this outcome if it removed a message whose earlier lease was revoked, timed out or was lost.
- "unknown": there is no record of the message.
- "recalled", "replaced", "acknowledged", "expired", "discarded": the message was already removed for this reason.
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
        raise QueueFull(result.rejected_by)
    # A result without a handle means that nothing was stored, regardless of the reported outcome.
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_UNROUTABLE or not result.HasField("handle"):
        if mandatory:
            raise Unroutable("message not stored: it matched no queue; check the exchange's bindings")
        return Published(())
    handles: tuple[Handle, ...] = (handle_from_proto(result.handle),)
    if additional := result.additional:
        handles += tuple(handle_from_proto(copy.handle) for copy in additional)
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_DUPLICATE:
        return Published(
            handles, duplicate=True, original_state=word(messages_pb2.OriginalState, result.original_state)
        )
    if result.HasField("conflict"):
        conflicts = (result.conflict, *(copy.conflict for copy in additional))
        return Published(handles, conflicts=tuple(map(_conflict_result, conflicts)))
    return Published(handles)


def _conflict_result(result: messages_pb2.ConflictResult) -> ConflictResult:
    outcome = word(messages_pb2.ConflictOutcome, result.outcome)
    return ConflictResult(outcome, from_epoch_milliseconds(result.due_at_ms), result.capped)


@dataclass(frozen=True, slots=True)
class Mutation:
    """The result of `recall`, `reschedule` or `expire`. Truthy only if `outcome` is "done"."""

    outcomes: tuple[tuple[Handle | None, Outcome], ...]
    """The outcome for each message, oldest first. An unknown ID yields a single entry with no handle."""

    def __bool__(self) -> bool:
        return self.outcome == "done"

    @property
    def outcome(self) -> Outcome:
        """A summary of `outcomes`, which is "done" only if all of them are.

        "leased" takes precedence over "revoked". If all messages with an ID were already removed, this is the outcome
        of the newest one.
        """
        others = [outcome for _, outcome in self.outcomes if outcome != "done"]
        if "leased" in others:
            return "leased"
        return others[-1] if others else "done"


def mutation(mutated: Sequence[inventory_pb2.MutationResult]) -> Mutation:
    """Converts protobuf mutation results to a `Mutation`."""
    return Mutation(
        tuple(
            (
                handle_from_proto(one.handle) if one.HasField("handle") else None,
                cast(Outcome, word(inventory_pb2.MutationOutcome, one.outcome)),
            )
            for one in mutated
        )
    )


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a bulk operation such as `recall_matching`."""

    examined: int = 0
    """The number of messages scanned."""
    matched: int = 0
    """The number of messages that match the filter (`mutated` plus `leased`). A dry run also reports this count."""
    mutated: int = 0
    """The number of messages that were recalled, rescheduled, expired or redriven. Always 0 in a dry run."""
    leased: int = 0
    """The number of matching messages that were skipped because they are leased to a consumer."""
    unchanged: int = 0
    """The number of messages that were not rescheduled because they were already due at the requested time."""
    without_origin: int = 0
    """The number of messages that could not be redriven because no original queue is recorded for them."""
    queue_missing: int = 0
    """The number of messages that could not be redriven because their original queue no longer exists."""
    queue_full: int = 0
    """The number of messages that could not be redriven because the destination queue is full."""
    superseded: int = 0
    """The number of messages that were dropped in favor of a newer message with the same ID."""
    revoked: int = 0
    """The number of `mutated` messages that were leased. Their handlers may have started."""
    queues_denied: int = 0
    """The number of non-empty queues that an operation on all queues skipped for lack of permission."""
    may_be_incomplete: bool = False
    """True if an operation on all queues may have missed messages that moved between queues."""


def progress(step: inventory_pb2.MutationProgress) -> Progress:
    """Converts a protobuf progress report to a `Progress`."""
    return Progress(**{field.name: getattr(step, field.name) for field in fields(Progress)})
