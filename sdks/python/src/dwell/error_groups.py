"""Groups of messages whose errors differ only in numbers or IDs."""

from dataclasses import dataclass
from datetime import datetime

from dwell.history import LastFailure, last_failure_from_proto
from dwell.received import Handle
from dwell.times import from_epoch_milliseconds
from dwell.v1 import inventory_pb2


@dataclass(frozen=True, slots=True)
class ErrorGroup:
    """The messages in one queue that failed in the same way."""

    queue: str
    """The queue that holds the messages."""
    pattern: str
    """The start of the error, with `*` in place of numbers and IDs."""
    messages: int
    first_at: datetime
    """The time of the oldest failure."""
    latest: LastFailure
    """The newest failure. Its `error_group` selects the group's messages in a filter."""
    latest_handle: Handle
    """The message with the newest failure."""


@dataclass(frozen=True, slots=True)
class ErrorGroups:
    """The result of `error_groups`."""

    groups: tuple[ErrorGroup, ...]
    """At most 1000 groups, largest first."""
    ungrouped: int
    """The number of failed messages that were omitted because there are too many groups."""
    queues_skipped: int
    """The number of queues that were skipped for lack of permission."""
    may_be_incomplete: bool
    """True if the counts may be too low, because messages changed their state or queue."""


def error_groups_from_proto(response: inventory_pb2.ListErrorGroupsResponse, namespace: str) -> ErrorGroups:
    """Converts the last protobuf response to `ErrorGroups`."""
    groups = tuple(
        ErrorGroup(
            queue=group.queue,
            pattern=group.pattern,
            messages=group.messages,
            first_at=from_epoch_milliseconds(group.first_at_ms),
            latest=last_failure_from_proto(group.latest),
            latest_handle=Handle(namespace=namespace, queue=group.queue, sequence=group.latest_sequence),
        )
        for group in response.groups
    )
    return ErrorGroups(groups, response.ungrouped, response.queues_skipped, response.may_be_incomplete)
