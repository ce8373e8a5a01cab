"""Selection of messages by handle, ID or filter."""

from collections.abc import Mapping
from datetime import datetime
from typing import Literal, TypedDict

from dwell.calendar_timing import CalendarTiming
from dwell.enums import number
from dwell.errors import InvalidArgument
from dwell.outcomes import Published
from dwell.outgoing import calendar_timing, checked, require_text, unknown_keyword
from dwell.received import Handle, Received, StoredMessage
from dwell.times import Duration, epoch_milliseconds, milliseconds
from dwell.v1 import inventory_pb2, message_pb2

type State = Literal["scheduled", "ready", "leased", "retained", "failed"]
"""The state of a message: not yet due, waiting for a consumer, held by a consumer, unroutable, or failed for good."""

type MessageRef = str | Handle | Published | StoredMessage | Received
"""A message ID, or any object that identifies one stored message."""


class Filter(TypedDict, total=False):
    """Conditions for selecting messages. A message must match all of them."""

    state: State
    """The required state. By default, any state matches.

    A bulk reschedule, expiry or move leaves out "retained" and "failed" messages unless that state is named.
    """
    id: str
    """The exact message ID."""
    id_prefix: str
    """The text that the message ID must start with."""
    headers: Mapping[str, str]
    """Headers that must all be present with exactly these values."""
    due_from: datetime
    """The lower bound of the due time, inclusive."""
    due_before: datetime
    """The upper bound of the due time, exclusive."""
    priority_min: int
    """The minimum priority, inclusive."""
    priority_max: int
    """The maximum priority, inclusive."""
    error_group: str
    """The required `StoredMessage.error_group`. Without `state`, it matches in every state."""
    retrying: bool
    """If true, only messages that wait for another attempt after a failed one match."""


def message_filter(
    *,
    state: State | None = None,
    id: str = "",
    id_prefix: str = "",
    headers: Mapping[str, str] | None = None,
    due_from: datetime | None = None,
    due_before: datetime | None = None,
    priority_min: int = 0,
    priority_max: int | None = None,
    error_group: str | None = None,
    retrying: bool = False,
    **unknown: object,
) -> inventory_pb2.Filter:
    """Builds a protobuf filter."""
    if unknown:
        raise unknown_keyword("condition", unknown, Filter.__annotations__)

    return inventory_pb2.Filter(
        states=[] if state is None else [number(message_pb2.MessageState, state, "state")],  # type: ignore[list-item]
        message_id=id,
        message_id_prefix=id_prefix,
        headers=checked(headers),
        due_from_ms=None if due_from is None else epoch_milliseconds(due_from, "due_from"),
        due_before_ms=None if due_before is None else epoch_milliseconds(due_before, "due_before"),
        priority_min=priority_min,
        priority_max=priority_max,
        error_group=error_group,
        retrying=retrying,
    )


def require_namespace(namespace: str, handle: Handle) -> None:
    """Raises `InvalidArgument` if `handle` belongs to another namespace.

    Without this check, the handle's sequence number would select an unrelated message in this namespace.
    """
    if handle.namespace != namespace:
        raise InvalidArgument(f"the message belongs to namespace {handle.namespace}, but the client uses {namespace}")


def target(
    namespace: str, queue: str, message: MessageRef | None, id: str | None, revoke: bool
) -> inventory_pb2.Target:
    """Builds the protobuf target for a message or message ID.

    Raises `InvalidArgument` unless exactly one of `message` and `id` is given. Also raises it if the message belongs
    to another queue or namespace.
    """
    if (message is None) == (id is None):
        raise InvalidArgument(
            "specify either `message` (an ID, or an object such as the result of `publish`) or `id`, but not both"
        )
    if message is None or isinstance(message, str):
        message_id = require_text("id", id if message is None else message)
        return inventory_pb2.Target(queue=queue, message_id=message_id, revoke=revoke)
    handles = message.handles if isinstance(message, Published) else (message,)
    located = [one if isinstance(one, Handle) else one.handle for one in handles]
    for handle in located:
        require_namespace(namespace, handle)
    sequences = [handle.sequence for handle in located if handle.queue == queue]
    if not sequences:
        raise InvalidArgument(f"the message belongs to queue {', '.join(one.queue for one in located)}, not {queue}")
    return inventory_pb2.Target(queue=queue, sequences=inventory_pb2.Sequences(sequences=sequences), revoke=revoke)


def new_time(
    delay: Duration | None, due_at: datetime | None, calendar: str | CalendarTiming | None
) -> inventory_pb2.NewTime:
    """Builds a protobuf due time. Raises `InvalidArgument` if nothing is given, or both `delay` and `due_at`."""
    if delay is not None and due_at is not None:
        raise InvalidArgument("specify exactly one of `delay` and `due_at`")
    if delay is None and due_at is None and calendar is None:
        raise InvalidArgument("specify exactly one of `delay` and `due_at`, or a `calendar`")
    return inventory_pb2.NewTime(
        delay_ms=None if delay is None else milliseconds(delay, "delay"),
        due_at_ms=None if due_at is None else epoch_milliseconds(due_at, "due_at"),
        calendar=None if calendar is None else calendar_timing(calendar),
    )
