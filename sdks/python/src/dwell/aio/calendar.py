"""Operations on calendars, which tell messages, queues and schedules when work may happen."""

from collections.abc import Sequence
from datetime import datetime
from typing import Self

from dwell.calendars import (
    CalendarInfo,
    CalendarPreview,
    DateEntry,
    WeeklyPeriod,
    calendar_definition,
    calendar_info,
    calendar_preview,
)
from dwell.outgoing import require_integer
from dwell.settings import log_warnings
from dwell.times import Duration, epoch_milliseconds, milliseconds
from dwell.v1 import calendars_pb2, methods
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class Calendar:
    """A handle to a calendar of opening hours, holidays and working days.

    Created by `Client.calendar`. The calendar does not have to exist yet.
    """

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self.name = name

    def __repr__(self) -> str:
        return f"<Calendar {self.name}>"

    async def declare(
        self,
        weekly: Sequence[WeeklyPeriod],
        time_zone: str = "UTC",
        *,
        dates: Sequence[DateEntry] = (),
        last_year_covered: int | None = None,
        version: int = 0,
    ) -> Self:
        """Creates a calendar that is open during the `weekly` periods in `time_zone`, and logs any warnings.

        - `dates`: the holidays, half days and extra working days.
        - `last_year_covered`: the last year for which `dates` is complete. A warning starts 90 days before it ends.
        - `version`: raise it to change the calendar. A lower version than the calendar's changes nothing. A change
          applies to queues and schedules, but published messages keep their due times.

        Raises `AlreadyExists` if the calendar has the same version and a different definition.
        """
        request = calendars_pb2.DeclareCalendarRequest(
            calendar=self.name,
            definition=calendar_definition(weekly, time_zone, dates, last_year_covered),
            version=require_integer("version", version),
        )
        result = await self._session.cluster.call(methods.DECLARE_CALENDAR, request, Idempotency.IDEMPOTENT_CREATE)
        log_warnings("calendar", self.name, result.response.warnings)
        return self

    async def delete(self) -> None:
        """Deletes the calendar.

        Raises `NotFound` if it does not exist, and `FailedPrecondition` if a queue or a schedule uses it.
        """
        request = calendars_pb2.DeleteCalendarRequest(calendar=self.name)
        await self._session.cluster.call(methods.DELETE_CALENDAR, request, Idempotency.IDEMPOTENT_DELETE)

    async def describe(self) -> CalendarInfo:
        """Returns the calendar's definition and status, and what uses it. Raises `NotFound` if it does not exist."""
        request = calendars_pb2.GetCalendarRequest(calendar=self.name)
        response = (await self._session.cluster.call(methods.GET_CALENDAR, request, Idempotency.READ_ONLY)).response
        return calendar_info(response.calendar, response.queues, response.schedules)

    async def preview(
        self,
        count: int = 1,
        *,
        start_at: datetime | None = None,
        time_zone: str | None = None,
        working_time: Duration = 0,
        working_days: int = 0,
    ) -> CalendarPreview:
        """Returns the next `count` openings (at most 100) from `start_at` or now, and the result of a delay.

        The delay is either `working_time` or `working_days`. A recipient's `time_zone` replaces the calendar's.

        Raises `NotFound` if the calendar does not exist.
        """
        request = calendars_pb2.PreviewCalendarRequest(
            calendar=self.name,
            time_zone=time_zone,
            start_at_ms=None if start_at is None else epoch_milliseconds(start_at, "start_at"),
            working_time_ms=milliseconds(working_time, "working_time"),
            working_days=require_integer("working_days", working_days),
            next_max=require_integer("count", count),
        )
        result = await self._session.cluster.call(methods.PREVIEW_CALENDAR, request, Idempotency.READ_ONLY)
        return calendar_preview(result.response)
