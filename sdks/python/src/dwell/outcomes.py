"""Results of publishing, recalling, rescheduling and expiring messages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Literal, TypeAlias, cast

from dwell.enums import word
from dwell.errors import QueueFull, Unroutable
from dwell.received import Handle, handle_from_proto
from dwell.v1 import inventory_pb2, messages_pb2

Outcome: TypeAlias = Literal[
    "done", "leased", "gone", "unknown", "recalled", "acknowledged", "expired", "discarded", "unspecified"
]
"""The outcome of recalling, rescheduling or expiring one message.

- "done": the operation succeeded.
- "leased": a consumer holds the message.
- "unknown": there is no record of the message.
- "recalled", "acknowledged", "expired", "discarded": the message was already removed for this reason.
- "gone": the message was already removed, and the reason is no longer recorded.
"""


@dataclass(frozen=True, slots=True)
class Published:
    """The result of a successful publish."""

    handles: tuple[Handle, ...]
    """Identifies the message in each destination queue. Empty only if a non-mandatory message was unroutable."""
    duplicate: bool = False
    """True if the message was dropped as a duplicate (same `dedupe_id`). `handles` then refers to the original."""
    original_state: str = ""
    """If the message is a duplicate, the state of the original message: "scheduled", "ready", "leased" or "gone"."""

    @property
    def handle(self) -> Handle:
        """The identifier of the message in its first destination queue."""
        return self.handles[0]


def published(result: messages_pb2.PublishResult, *, mandatory: bool = True) -> Published:
    """Converts a protobuf publish result.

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
    return Published(handles)


@dataclass(frozen=True, slots=True)
class Mutation:
    """The result of `recall`, `reschedule` or `expire`. Truthy only if the operation succeeded for every message."""

    outcomes: tuple[tuple[Handle | None, Outcome], ...]
    """The outcome for each message, oldest first. An unknown ID yields a single entry with no handle."""

    def __bool__(self) -> bool:
        return self.outcome == "done"

    @property
    def outcome(self) -> Outcome:
        """The outcome of the first message for which the operation failed, or "done" if there were no failures."""
        return next((outcome for _, outcome in self.outcomes if outcome != "done"), "done")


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


def progress(step: inventory_pb2.MutationProgress) -> Progress:
    """Converts a protobuf progress report to a `Progress`."""
    return Progress(**{field.name: getattr(step, field.name) for field in fields(Progress)})
