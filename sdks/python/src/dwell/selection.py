"""Which messages of a queue are meant."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Literal, TypeAlias, TypedDict

from dwell.errors import InvalidArgument
from dwell.outcomes import Published
from dwell.outgoing import checked, require_text
from dwell.received import Handle, Received, Standing
from dwell.times import epoch_milliseconds
from dwell.v1 import inventory_pb2, message_pb2
from dwell.words import number

State: TypeAlias = Literal["scheduled", "ready", "leased"]
"""It waits for its time; it waits for a consumer; a consumer has it."""

Located: TypeAlias = Handle | Published | Standing | Received
"""What says where a message is."""


class Conditions(TypedDict, total=False):
    """What messages must have to be meant: all of it."""

    state: State
    """Left out: any."""
    headers: Mapping[str, str]
    """All of these, with exactly these values."""
    due_from: datetime
    """Ready at this time or later."""
    due_before: datetime
    """Ready before this time."""
    priority_min: int
    """Of this priority or a higher one."""
    priority_max: int
    """Of this priority or a lower one."""


def message_filter(
    *,
    state: State | None = None,
    headers: Mapping[str, str] | None = None,
    due_from: datetime | None = None,
    due_before: datetime | None = None,
    priority_min: int = 0,
    priority_max: int | None = None,
) -> inventory_pb2.Filter:
    """As the API has the conditions."""
    return inventory_pb2.Filter(
        states=[] if state is None else [number(message_pb2.MessageState, state)],  # type: ignore[list-item]
        headers=checked(headers),
        due_from_ms=None if due_from is None else epoch_milliseconds(due_from),
        due_before_ms=None if due_before is None else epoch_milliseconds(due_before),
        priority_min=priority_min,
        priority_max=priority_max,
    )


def require_namespace(namespace: str, handle: Handle) -> None:
    """Errors: `InvalidArgument` if it is of another one: its sequence names another message here."""
    if handle.namespace != namespace:
        raise InvalidArgument(f"the message is of namespace {handle.namespace}, and the client of {namespace}")


def target(namespace: str, queue: str, message: Located | None, id: str | None, revoke: bool) -> inventory_pb2.Target:
    """Certain messages of a queue. Errors: `InvalidArgument` if none is named, or one of another queue or namespace."""
    if isinstance(message, str):
        raise InvalidArgument(f"an id is named as such: id={message!r}")
    if (message is None) == (id is None):
        raise InvalidArgument("name the message: by what `publish` returned, or by its `id`")
    if message is None:
        require_text("id", id)
        return inventory_pb2.Target(queue=queue, message_id=id, revoke=revoke)
    handles = message.handles if isinstance(message, Published) else (message,)
    located = [one if isinstance(one, Handle) else one.handle for one in handles]
    for handle in located:
        require_namespace(namespace, handle)
    sequences = [handle.sequence for handle in located if handle.queue == queue]
    if not sequences:
        raise InvalidArgument(f"the message is not in queue {queue}, but in {', '.join(one.queue for one in located)}")
    return inventory_pb2.Target(queue=queue, sequences=inventory_pb2.Sequences(sequences=sequences), revoke=revoke)
