"""Types that define and describe calendars."""

import datetime
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, Literal, cast

from dwell.enums import number, word
from dwell.errors import InvalidArgument
from dwell.outgoing import require_integer
from dwell.times import from_epoch_milliseconds, optional_time
from dwell.v1 import calendars_pb2, schedules_pb2

type Weekday = Literal["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
"""A day of the week."""


@dataclass(frozen=True, slots=True)
class WeeklyPeriod:
    """A period that starts on the same days of every week."""

    days: Sequence[Weekday]
    start: str
    """The opening time, such as "09:00"."""
    end: str
    """The closing time, up to "24:00". If it is before `start`, the period ends on the next day."""


@dataclass(frozen=True, slots=True)
class DatePeriod:
    """A period within one date."""

    start: str
    """The opening time, such as "09:00"."""
    end: str
    """The closing time, after `start` and up to "24:00"."""


@dataclass(frozen=True, slots=True)
class DateEntry:
    """The hours of one date, which replace the weekly ones from 00:00 to 24:00."""

    date: datetime.date
    _: KW_ONLY
    periods: Sequence[DatePeriod] = ()
    """The open periods. A holiday has none."""
    name: str = ""
    """A label for people, such as the name of the holiday."""


def calendar_definition(
    weekly: Sequence[WeeklyPeriod], time_zone: str, dates: Sequence[DateEntry], last_year_covered: int | None
) -> calendars_pb2.CalendarDefinition:
    """Builds a protobuf calendar definition. The server checks its contents."""
    year = None if last_year_covered is None else require_integer("last_year_covered", last_year_covered, 1)
    return calendars_pb2.CalendarDefinition(
        time_zone=time_zone,
        weekly=[_weekly_to_proto(period, f"weekly[{index}]") for index, period in enumerate(weekly)],
        dates=[_entry_to_proto(entry, f"dates[{index}]") for index, entry in enumerate(dates)],
        last_year_covered=year,
    )


def _weekly_to_proto(period: WeeklyPeriod, parameter: str) -> calendars_pb2.WeeklyPeriod:
    if isinstance(period.days, str):
        raise InvalidArgument(f"`{parameter}.days` must be a list of days (got {period.days!r})")

    days: list[Any] = [number(calendars_pb2.Weekday, day, f"{parameter}.days") for day in period.days]
    return calendars_pb2.WeeklyPeriod(days=days, start=str(period.start), end=str(period.end))


def _entry_to_proto(entry: DateEntry, parameter: str) -> calendars_pb2.DateEntry:
    # A datetime is a date too, but which one depends on the time zone.
    if isinstance(entry.date, datetime.datetime):
        raise InvalidArgument(f"`{parameter}.date` must be a date without a time (got {entry.date})")

    periods = [calendars_pb2.DatePeriod(start=str(period.start), end=str(period.end)) for period in entry.periods]
    return calendars_pb2.DateEntry(date=str(entry.date), periods=periods, name=entry.name)


def _weekly_from_proto(period: calendars_pb2.WeeklyPeriod) -> WeeklyPeriod:
    days = tuple(cast("Weekday", word(calendars_pb2.Weekday, day)) for day in period.days)
    return WeeklyPeriod(days, period.start, period.end)


def _entry_from_proto(entry: calendars_pb2.DateEntry) -> DateEntry:
    periods = tuple(DatePeriod(period.start, period.end) for period in entry.periods)
    return DateEntry(datetime.date.fromisoformat(entry.date), periods=periods, name=entry.name)


@dataclass(frozen=True, slots=True)
class CalendarInfo:
    """A snapshot of a calendar's definition and state."""

    name: str
    weekly: tuple[WeeklyPeriod, ...]
    time_zone: str
    dates: tuple[DateEntry, ...]
    last_year_covered: int | None
    version: int
    """The highest version with which the calendar has been declared."""
    open: bool
    """True if the calendar is open now, in its own time zone."""
    changes_at: datetime.datetime | None
    """The time at which an open calendar closes, or a closed one opens. None if that is more than 10 years away."""
    warnings: tuple[str, ...]
    """Human-readable descriptions of problems, such as dates that are about to run out."""
    queues: tuple[str, ...] = ()
    """The first 100 queues that use the calendar and that the user may see. Empty in `Client.calendars`."""
    schedules: tuple[str, ...] = ()
    """The first 100 schedules that use the calendar and that the user may see. Empty in `Client.calendars`."""


def calendar_info(
    calendar: calendars_pb2.Calendar, queues: Sequence[str] = (), schedules: Sequence[str] = ()
) -> CalendarInfo:
    """Converts a protobuf calendar to a `CalendarInfo`."""
    definition = calendar.definition
    return CalendarInfo(
        name=calendar.name,
        weekly=tuple(_weekly_from_proto(period) for period in definition.weekly),
        time_zone=definition.time_zone,
        dates=tuple(_entry_from_proto(entry) for entry in definition.dates),
        last_year_covered=definition.last_year_covered or None,
        version=calendar.version,
        open=calendar.open,
        changes_at=optional_time(calendar.changes_at_ms),
        warnings=tuple(calendar.warnings),
        queues=tuple(queues),
        schedules=tuple(schedules),
    )


@dataclass(frozen=True, slots=True)
class Opening:
    """An uninterrupted time during which a calendar is open."""

    start: datetime.datetime
    """The first open instant, or the start of the preview if the calendar is open then."""
    end: datetime.datetime | None
    """The first closed instant, or None if the calendar stays open for more than 10 years."""


@dataclass(frozen=True, slots=True)
class CalendarPreview:
    """The next openings of a calendar and the result of a delay, in local time."""

    open: bool
    """True if the calendar is open at the start."""
    openings: tuple[Opening, ...]
    due_at: datetime.datetime
    """The due time of a message that is published at the start. Without a delay, this is the first open instant."""
    warnings: tuple[str, ...]
    """The problems of the calendar at the due time."""


def calendar_preview(response: calendars_pb2.PreviewCalendarResponse) -> CalendarPreview:
    """Converts a protobuf preview to a `CalendarPreview`."""
    openings = tuple(
        Opening(_local_time(opening.start), _local_time(opening.end) if opening.HasField("end") else None)
        for opening in response.openings
    )
    return CalendarPreview(response.open, openings, _local_time(response.due), tuple(response.warnings))


def _local_time(time: schedules_pb2.DueTime) -> datetime.datetime:
    return from_epoch_milliseconds(time.at_ms, time.utc_offset_seconds)
