"""Histograms of the messages and schedules that become due."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Literal, cast

from dwell.enums import word
from dwell.times import from_epoch_milliseconds
from dwell.v1 import inventory_pb2

type CalendarUnit = Literal["minute", "hour", "day", "month"]


@dataclass(frozen=True, slots=True)
class TimelineBucket:
    """The counts for one interval of a timeline."""

    start: datetime
    """The start of the interval, in local time."""
    end: datetime
    """The exclusive end of the interval, with the UTC offset of `start`."""
    messages: int
    """The number of scheduled messages that become due."""
    firings: int
    """The number of times that a schedule is due."""


@dataclass(frozen=True, slots=True)
class Timeline:
    """A histogram of the scheduled messages and schedule firings in a time range."""

    buckets: tuple[TimelineBucket, ...]
    """The consecutive buckets, including empty ones."""
    unit: CalendarUnit
    """The length of each bucket's interval."""
    queues: Mapping[str, int]
    """The message counts of the 50 queues with the most messages in the range, in descending order."""
    messages_estimated: bool
    """Whether the messages that delayed exchanges hold for the selected queue were estimated."""
    firings_estimated: bool
    """Whether the firings of a frequent schedule were extrapolated."""
    truncated: bool
    """Whether some queues or schedules were omitted to limit the cost."""


def _bucket(bucket: inventory_pb2.TimelineBucket) -> TimelineBucket:
    zone = timezone(timedelta(seconds=bucket.utc_offset_seconds))
    start, end = (from_epoch_milliseconds(ms).astimezone(zone) for ms in (bucket.start_ms, bucket.end_ms))
    return TimelineBucket(start, end, bucket.messages, bucket.firings)


def timeline_from_proto(response: inventory_pb2.GetTimelineResponse) -> Timeline:
    """Converts the server's response."""
    return Timeline(
        buckets=tuple(map(_bucket, response.buckets)),
        unit=cast(CalendarUnit, word(inventory_pb2.CalendarUnit, response.unit)),
        queues={queue.name: queue.messages for queue in response.queues},
        messages_estimated=response.messages_estimated,
        firings_estimated=response.firings_estimated,
        truncated=response.truncated,
    )
