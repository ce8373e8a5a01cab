"""Types that define and describe schedules."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from dwell.enums import number, word
from dwell.errors import InvalidArgument
from dwell.outgoing import require_integer
from dwell.times import (
    Duration,
    epoch_milliseconds,
    from_epoch_milliseconds,
    milliseconds,
    optional_time,
)
from dwell.v1 import schedules_pb2

type Misfire = Literal["skip", "once", "all"]
"""How to handle runs missed during an outage: skip them all, run only the first, or run them all."""

type Overlap = Literal["allow", "skip"]
"""The policy for a due time at which the previous run is unfinished."""

type WhenClosed = Literal["skip", "skip_day", "next_day", "previous_day"]
"""The policy for a due time at which a schedule's calendar is closed. Only "skip" considers the calendar's hours."""

type Dialect = Literal["dwell", "kubernetes", "spring", "quartz", "eventbridge"]
"""The system that a cron expression was written for."""

_CALENDAR_INTERVAL = re.compile(r"(?i:P([0-9]+[YMWD])+)|([0-9]+ *(d|days?|w|wks?|weeks?|mo|months?|y|yrs?|years?) *)+")
_CALENDAR_PART = re.compile(r"([0-9]+) *([ymwd])")


@dataclass(frozen=True, slots=True)
class Recurrence:
    """The rule that determines a schedule's due times. Created by `cron`, `every` or `dates`."""

    definition: schedules_pb2.ScheduleDefinition


def cron(expression: str, time_zone: str | None = None, *, dialect: Dialect = "dwell") -> Recurrence:
    """Returns a recurrence that follows a cron expression in `time_zone` (UTC by default).

    The fields are minute, hour, day of month, month and day of week, with an optional leading seconds field. The server
    translates an expression in another `dialect`, or rejects it if there is no equivalent.
    """
    rule = schedules_pb2.Cron(
        expression=expression,
        time_zone=time_zone,
        dialect=number(schedules_pb2.CronDialect, dialect, "dialect"),  # type: ignore[arg-type]
    )
    return Recurrence(schedules_pb2.ScheduleDefinition(cron=rule))


def every(interval: Duration, time_zone: str | None = None, *, anchor: datetime | None = None) -> Recurrence:
    """Returns a recurrence with an `interval` of 100 ms to 10 years, such as "90m", "2w", "1month" or "P1M".

    Intervals are counted from `anchor`, which defaults to the schedule's start or to the time of its declaration.

    Months and years follow the calendar, and so do days and weeks if `time_zone` is set. Such a schedule starts at `anchor`
    and keeps its local time in `time_zone` (UTC by default). In a month that lacks the anchor's day, it fires on the last
    day. Raises `InvalidArgument` if `time_zone` is set for any other interval.
    """
    anchor_ms = None if anchor is None else epoch_milliseconds(anchor, "anchor")
    days, months = _days_and_months(interval)
    if not months and time_zone is None:
        fixed = schedules_pb2.Interval(every_ms=milliseconds(interval, "interval"), anchor_ms=anchor_ms)
        return Recurrence(schedules_pb2.ScheduleDefinition(interval=fixed))
    if not days and not months:
        raise InvalidArgument(
            f"`time_zone` requires an `interval` in whole days, weeks, months or years (got {interval})"
        )
    if days and months:
        raise InvalidArgument(f"`interval` must not mix months or years with days or weeks (got {interval})")
    calendar = schedules_pb2.CalendarInterval(days=days, months=months, anchor_ms=anchor_ms, time_zone=time_zone)
    return Recurrence(schedules_pb2.ScheduleDefinition(calendar_interval=calendar))


def _days_and_months(interval: Duration) -> tuple[int, int]:
    """Returns the days and months in `interval`, or zeros unless it consists of whole calendar units."""
    counts = dict.fromkeys("ymwd", 0)
    if isinstance(interval, timedelta) and not interval % timedelta(days=1):
        counts["d"] = max(interval.days, 0)
    elif isinstance(interval, str) and _CALENDAR_INTERVAL.fullmatch(interval.strip()):
        for count, unit in _CALENDAR_PART.findall(interval.lower()):
            counts[unit] += int(count)
    days, months = 7 * counts["w"] + counts["d"], 12 * counts["y"] + counts["m"]
    return require_integer("interval", days), require_integer("interval", months)


def dates(times: Sequence[datetime]) -> Recurrence:
    """Returns a recurrence that is due at each of the given times (at most 1000)."""
    at_ms = sorted(epoch_milliseconds(time, f"times[{index}]") for index, time in enumerate(times))
    return Recurrence(schedules_pb2.ScheduleDefinition(dates=schedules_pb2.Dates(at_ms=at_ms)))


def definition(
    when: Recurrence,
    *,
    start_at: datetime | None = None,
    end_at: datetime | None = None,
    jitter: Duration = 0,
    misfire: Misfire = "once",
    misfire_after: Duration = 0,
    misfires_max: int = 0,
    firings_max: int | None = None,
    overlap: Overlap = "allow",
    calendar: str = "",
    when_closed: WhenClosed | None = None,
) -> schedules_pb2.ScheduleDefinition:
    """Builds a protobuf schedule definition, leaving the message to publish unset."""
    made = schedules_pb2.ScheduleDefinition(
        start_at_ms=None if start_at is None else epoch_milliseconds(start_at, "start_at"),
        end_at_ms=None if end_at is None else epoch_milliseconds(end_at, "end_at"),
        jitter_ms=milliseconds(jitter, "jitter"),
        misfire=number(schedules_pb2.Misfire, misfire, "misfire"),  # type: ignore[arg-type]
        misfire_after_ms=milliseconds(misfire_after, "misfire_after"),
        misfires_max=misfires_max,
        firings_max=None if firings_max is None else require_integer("firings_max", firings_max, 1),
        overlap=number(schedules_pb2.Overlap, overlap, "overlap"),  # type: ignore[arg-type]
        calendar=calendar,
        when_closed=number(schedules_pb2.WhenClosed, when_closed or "unspecified", "when_closed"),  # type: ignore[arg-type]
    )
    made.MergeFrom(when.definition)
    return made


def due_times(due: Sequence[schedules_pb2.DueTime]) -> list[datetime]:
    """Converts protobuf due times to datetimes in the schedule's time zone."""
    return [from_epoch_milliseconds(time.at_ms, time.utc_offset_seconds) for time in due]


class SchedulePreview(list[datetime]):
    """A list of upcoming due times, with the server's interpretation of the definition."""

    description: str
    """The definition in English."""
    expression: str
    """The cron expression in Dwell's canonical form, or empty for other recurrences."""
    warnings: tuple[str, ...]
    """Reasons why the schedule may not do what its author intended."""

    def __init__(self, response: schedules_pb2.PreviewScheduleResponse | schedules_pb2.DeclareScheduleResponse) -> None:
        super().__init__(due_times(response.next_due))
        self.description = response.description
        self.expression = response.expression
        self.warnings = tuple(response.warnings)


@dataclass(frozen=True, slots=True)
class Firing:
    """A record of a single run of a schedule."""

    due_at: datetime | None
    """The due time, or None for a manual trigger."""
    fired_at: datetime
    outcome: str
    """One of "stored", "duplicate", "unroutable", "rejected", "skipped" (missed) or "overlapped"."""
    error: str
    """The reason the message was not stored, or empty if there was no problem."""
    sequences: tuple[int, ...]
    """The sequence numbers of the stored messages."""


def firing(fired: schedules_pb2.Firing) -> Firing:
    """Converts a protobuf firing to a `Firing`."""
    return Firing(
        due_at=optional_time(fired.due_at_ms),
        fired_at=from_epoch_milliseconds(fired.fired_at_ms),
        outcome=word(schedules_pb2.FiringOutcome, fired.outcome),
        error=fired.error,
        sequences=tuple(fired.sequences),
    )


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A snapshot of a schedule's state."""

    name: str
    version: int
    """The highest version that the schedule was declared with."""
    paused: bool
    next_due_at: datetime | None
    """The next due time in UTC, or None if the schedule is paused or finished."""
    fired: int
    """The number of times the schedule has fired."""
    firings_left: int | None
    """The number of firings that remain until `firings_max` is reached, or None if there is no limit."""
    warnings: tuple[str, ...]
    """Human-readable descriptions of problems that keep the schedule from working."""
    definition: schedules_pb2.ScheduleDefinition
    """The definition in protobuf form."""
    history: tuple[Firing, ...] = ()
    """The schedule's last 20 runs, oldest first. Empty in the results of `Client.schedules`."""


def schedule_info(schedule: schedules_pb2.Schedule, history: Sequence[schedules_pb2.Firing] = ()) -> ScheduleInfo:
    """Converts a protobuf schedule to a `ScheduleInfo`."""
    return ScheduleInfo(
        name=schedule.name,
        version=schedule.version,
        paused=schedule.paused,
        next_due_at=optional_time(schedule.next_due_at_ms),
        fired=schedule.fired,
        firings_left=schedule.firings_left if schedule.HasField("firings_left") else None,
        warnings=tuple(schedule.warnings),
        definition=schedule.definition,
        history=tuple(firing(fired) for fired in history),
    )
