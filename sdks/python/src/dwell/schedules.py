"""Types that define and describe schedules."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, TypeAlias

from dwell.enums import number, word
from dwell.errors import InvalidArgument
from dwell.times import (
    INTERVAL,
    UP_TO_A_DAY,
    Duration,
    epoch_milliseconds,
    from_epoch_milliseconds,
    milliseconds,
    optional_time,
)
from dwell.v1 import schedules_pb2

Misfire: TypeAlias = Literal["skip", "once", "all"]
"""How to handle runs missed during an outage: skip them all, run only the first, or run them all."""


@dataclass(frozen=True, slots=True)
class Recurrence:
    """The rule that determines a schedule's due times. Created by `cron`, `every` or `dates`."""

    definition: schedules_pb2.ScheduleDefinition


def cron(expression: str, zone: str = "UTC") -> Recurrence:
    """Returns a recurrence that follows a cron expression in the time zone `zone`.

    The fields are minute, hour, day of month, month and day of week, with an optional leading seconds field.
    """
    return Recurrence(schedules_pb2.ScheduleDefinition(cron=schedules_pb2.Cron(expression=expression, time_zone=zone)))


def every(interval: Duration, *, anchor: datetime | None = None) -> Recurrence:
    """Returns a recurrence with a fixed `interval` (100 ms to 10 years).

    Intervals are counted from `anchor`, which defaults to the time at which the schedule is declared.
    """
    anchor_ms = None if anchor is None else epoch_milliseconds(anchor, "anchor")
    return Recurrence(
        schedules_pb2.ScheduleDefinition(
            interval=schedules_pb2.Interval(every_ms=milliseconds(interval, "interval", INTERVAL), anchor_ms=anchor_ms)
        )
    )


def dates(times: Sequence[datetime]) -> Recurrence:
    """Returns a recurrence that is due at each of the given times (at most 1000)."""
    at_ms = sorted(epoch_milliseconds(time, f"times[{index}]") for index, time in enumerate(times))
    return Recurrence(schedules_pb2.ScheduleDefinition(dates=schedules_pb2.Dates(at_ms=at_ms)))


def definition(
    when: Recurrence,
    *,
    start: datetime | None = None,
    end: datetime | None = None,
    jitter: Duration = 0,
    misfire: Misfire = "once",
    misfire_after: Duration = 0,
    misfires_max: int = 0,
) -> schedules_pb2.ScheduleDefinition:
    """Builds a protobuf schedule definition, leaving the message to publish unset."""
    if misfire == "all" and not misfires_max:
        raise InvalidArgument('`misfires_max` (1 to 1000) is required when `misfire` is "all"')
    made = schedules_pb2.ScheduleDefinition(
        start_at_ms=None if start is None else epoch_milliseconds(start, "start"),
        end_at_ms=None if end is None else epoch_milliseconds(end, "end"),
        jitter_ms=milliseconds(jitter, "jitter", UP_TO_A_DAY),
        misfire=number(schedules_pb2.Misfire, misfire, "misfire"),  # type: ignore[arg-type]
        misfire_after_ms=milliseconds(misfire_after, "misfire_after", UP_TO_A_DAY),
        misfires_max=misfires_max,
    )
    made.MergeFrom(when.definition)
    return made


@dataclass(frozen=True, slots=True)
class Firing:
    """A record of a single run of a schedule."""

    due_at: datetime | None
    """The due time, or None for a manual trigger."""
    fired_at: datetime
    outcome: str
    """One of "stored", "duplicate", "unroutable", "rejected" or "skipped"."""
    problem: str
    """The reason the message was not stored, or empty if there was no problem."""
    sequences: tuple[int, ...]
    """The sequence numbers of the stored messages."""


def firing(fired: schedules_pb2.Firing) -> Firing:
    """Converts a protobuf firing to a `Firing`."""
    return Firing(
        due_at=optional_time(fired.due_ms),
        fired_at=from_epoch_milliseconds(fired.fired_ms),
        outcome=word(schedules_pb2.FiringOutcome, fired.outcome),
        problem=fired.problem,
        sequences=tuple(fired.sequences),
    )


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A snapshot of a schedule's state."""

    name: str
    paused: bool
    next_due: datetime | None
    """The next due time in UTC, or None if the schedule is paused or finished."""
    fired: int
    """The number of times the schedule has fired."""
    problems: tuple[str, ...]
    """Human-readable descriptions of problems that keep the schedule from working."""
    definition: schedules_pb2.ScheduleDefinition
    """The definition in protobuf form."""
    history: tuple[Firing, ...] = ()
    """The schedule's last 20 runs, oldest first. Empty in the results of `Client.schedules`."""


def schedule_info(schedule: schedules_pb2.Schedule, history: Sequence[schedules_pb2.Firing] = ()) -> ScheduleInfo:
    """Converts a protobuf schedule to a `ScheduleInfo`."""
    return ScheduleInfo(
        name=schedule.name,
        paused=schedule.paused,
        next_due=optional_time(schedule.next_due_ms),
        fired=schedule.fired,
        problems=tuple(schedule.problems),
        definition=schedule.definition,
        history=tuple(firing(fired) for fired in history),
    )
