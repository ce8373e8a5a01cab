"""Histograms of the messages and schedules that become due."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from dwell.times import from_epoch_milliseconds
from dwell.v1 import inventory_pb2


@dataclass(frozen=True, slots=True)
class TimelineBucket:
    """The counts for one interval of a timeline."""

    start: datetime
    """The start of the interval."""
    messages: int
    """The number of scheduled messages that become due."""
    firings: int
    """The number of times that a schedule is due."""


@dataclass(frozen=True, slots=True)
class Timeline:
    """A histogram of the scheduled messages and schedule firings in a time range."""

    buckets: tuple[TimelineBucket, ...]
    """The consecutive buckets, including empty ones."""
    bucket_width: timedelta
    """The length of each bucket's interval."""
    queues: Mapping[str, int]
    """The message counts of the 50 queues with the most messages in the range, in descending order."""
    messages_estimated: bool
    """Whether the messages that delayed exchanges hold for the selected queue were estimated."""
    firings_estimated: bool
    """Whether the firings of a frequent schedule were extrapolated."""
    truncated: bool
    """Whether some queues or schedules were omitted to limit the cost."""


def timeline_from_proto(response: inventory_pb2.GetTimelineResponse) -> Timeline:
    """Converts the server's response."""
    start, width = from_epoch_milliseconds(response.from_ms), timedelta(milliseconds=response.bucket_ms)
    return Timeline(
        buckets=tuple(
            TimelineBucket(start + index * width, bucket.messages, bucket.firings)
            for index, bucket in enumerate(response.buckets)
        ),
        bucket_width=width,
        queues={queue.name: queue.messages for queue in response.queues},
        messages_estimated=response.messages_estimated,
        firings_estimated=response.firings_estimated,
        truncated=response.truncated,
    )
