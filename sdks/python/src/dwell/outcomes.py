"""What became of messages that were published, or whose plans were changed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Literal, TypeAlias, cast

from dwell.errors import QueueFull, Unroutable
from dwell.received import Handle, handle_of
from dwell.v1 import inventory_pb2, messages_pb2
from dwell.words import word

Outcome: TypeAlias = Literal[
    "done", "leased", "gone", "unknown", "recalled", "acknowledged", "expired", "discarded", "unspecified"
]
"""What a recall found: it is "done"; a consumer has the message ("leased"); it never was ("unknown"); or what became of it
before, with "gone" for what the queue does not remember any more."""


@dataclass(frozen=True, slots=True)
class Published:
    """A message that is stored."""

    handles: tuple[Handle, ...]
    """One for each queue that it went to. None only if no queue wanted it, and that was no error."""
    duplicate: bool = False
    """It is not this one that is stored: one with the same `dedupe_id` came before, and `handles` are that one's."""
    first_state: str = ""
    """If so, where that one stands: "scheduled", "ready", "leased" or "gone"."""

    @property
    def handle(self) -> Handle:
        """The first of them."""
        return self.handles[0]


def published(result: messages_pb2.PublishResult, *, mandatory: bool = True) -> Published:
    """Errors: `QueueFull`; `Unroutable`, if the message is mandatory."""
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_REJECTED:
        raise QueueFull(result.rejected_by)
    # A handle is what makes the difference, whatever a server says beside it.
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_UNROUTABLE or not result.HasField("handle"):
        if mandatory:
            raise Unroutable("no queue wanted the message: it is not stored")
        return Published(())
    handles: tuple[Handle, ...] = (handle_of(result.handle),)
    if further := result.further:
        handles += tuple(handle_of(copy.handle) for copy in further)
    if result.outcome == messages_pb2.PUBLISH_OUTCOME_DUPLICATE:
        return Published(handles, duplicate=True, first_state=word(messages_pb2.FirstState, result.first_state))
    return Published(handles)


@dataclass(frozen=True, slots=True)
class Revision:
    """What a recall, a rescheduling or an expiry came to. It is true only if all that it named is done."""

    outcomes: tuple[tuple[Handle | None, Outcome], ...]
    """One for each message, the oldest first. There is at least one; it has no handle if the id is not known."""

    def __bool__(self) -> bool:
        return self.outcome == "done"

    @property
    def outcome(self) -> Outcome:
        """Of the first message that is not done; "done" if there is none."""
        return next((outcome for _, outcome in self.outcomes if outcome != "done"), "done")


def revision(revised: Sequence[inventory_pb2.Revised]) -> Revision:
    """From the answers of a server."""
    return Revision(
        tuple(
            (
                handle_of(one.handle) if one.HasField("handle") else None,
                cast(Outcome, word(inventory_pb2.RevisionOutcome, one.outcome)),
            )
            for one in revised
        )
    )


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a call has come that changes all messages that match."""

    examined: int = 0
    """Messages looked at."""
    matched: int = 0
    """Messages that match: `revised` and `leased`, or what would be in a dry run."""
    revised: int = 0
    """Messages recalled, rescheduled, expired or redriven. 0 in a dry run."""
    leased: int = 0
    """Messages that match and were left alone, because a consumer has them."""
    unchanged: int = 0
    """Of a rescheduling: messages that had the new time already."""
    without_origin: int = 0
    """Of a redrive: messages that stay, because they came from no other queue."""
    queue_missing: int = 0
    """Of a redrive: messages that stay, because the queue that they came from is gone."""
    queue_full: int = 0
    """Of a redrive: messages that stay, because the queue that they were to go to is full."""


def progress(step: inventory_pb2.ReviseProgress) -> Progress:
    """From the answer of a server."""
    return Progress(**{field.name: getattr(step, field.name) for field in fields(Progress)})
