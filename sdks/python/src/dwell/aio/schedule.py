"""Operations on schedules, which publish a message repeatedly."""

from datetime import datetime
from typing import Self, Unpack

from dwell.bodies import Body
from dwell.outgoing import BaseMessageOptions, Named, name_of, outgoing, require_integer
from dwell.schedules import (
    Firing,
    Misfire,
    Overlap,
    Recurrence,
    ScheduleInfo,
    SchedulePreview,
    WhenClosed,
    definition,
    due_times,
    firing,
    schedule_info,
)
from dwell.settings import log_warnings
from dwell.times import Duration
from dwell.v1 import methods, schedules_pb2
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class Schedule:
    """A handle to a schedule, which publishes a message once at each due time.

    Created by `Client.schedule`. The schedule does not have to exist yet.
    """

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self.name = name
        self._declared: SchedulePreview | None = None

    def __repr__(self) -> str:
        return f"<Schedule {self.name}>"

    @property
    def declared(self) -> SchedulePreview | None:
        """The interpretation, warnings and next three due times from the last `declare` on this handle, if any."""
        return self._declared

    async def declare(
        self,
        when: Recurrence,
        to: str | Named,
        body: Body,
        *,
        exchange: str | Named = "",
        start_at: datetime | None = None,
        end_at: datetime | None = None,
        jitter: Duration = 0,
        misfire: Misfire = "once",
        misfire_after: Duration = 0,
        misfires_max: int = 0,
        firings_max: int | None = None,
        overlap: Overlap = "allow",
        calendar: str | Named = "",
        when_closed: WhenClosed | None = None,
        version: int = 0,
        paused: bool = False,
        **options: Unpack[BaseMessageOptions],
    ) -> Self:
        """Creates a schedule that publishes `body` at the times given by `cron`, `every` or `dates`.

        - `to`: the queue, or the routing key if `exchange` is set.
        - `start_at`, `end_at`: the range of due times. `start_at` is inclusive and `end_at` is exclusive.
        - `jitter`: the maximum pseudorandom delay added to each due time (at most 24 hours). The delay is
          deterministic.
        - `misfire`: the policy for due times that are missed by more than `misfire_after` (0 means one minute). With
          "all", the schedule fires once for each missed time, up to `misfires_max` times.
        - `firings_max`: finish after this many firings, not counting skipped ones and manual triggers. The count
          restarts only if `when` or `start_at` is replaced.
        - `overlap`: with "skip", due times are skipped while the previous run is waiting, running or awaiting a retry.
        - `calendar`, `when_closed`: "skip" (the default) skips a due time at which the calendar is closed. "skip_day",
          "next_day" and "previous_day" skip or move one whose date is not a working day.
        - `version`: raise it to change the schedule. A lower version than the schedule's changes nothing.
        - `paused`: pause the schedule if this call creates or updates it. A declaration never resumes a schedule.

        Logs any warnings, and stores the server's interpretation and the next three due times in `declared`.

        Raises `AlreadyExists` if the schedule has the same version and a different definition.
        """
        made = definition(
            when,
            start_at=start_at,
            end_at=end_at,
            jitter=jitter,
            misfire=misfire,
            misfire_after=misfire_after,
            misfires_max=misfires_max,
            firings_max=firings_max,
            overlap=overlap,
            calendar=name_of(calendar),
            when_closed=when_closed,
        )
        made.message.CopyFrom(outgoing(name_of(exchange), name_of(to), body, **options))
        request = schedules_pb2.DeclareScheduleRequest(
            schedule=self.name, definition=made, version=require_integer("version", version), paused=paused
        )
        response = (
            await self._session.cluster.call(methods.DECLARE_SCHEDULE, request, Idempotency.IDEMPOTENT_CREATE)
        ).response
        log_warnings("schedule", self.name, response.warnings)
        self._declared = SchedulePreview(response)
        return self

    async def delete(self) -> None:
        """Deletes the schedule. Raises `NotFound` if it does not exist."""
        request = schedules_pb2.DeleteScheduleRequest(schedule=self.name)
        await self._session.cluster.call(methods.DELETE_SCHEDULE, request, Idempotency.IDEMPOTENT_DELETE)

    async def pause(self) -> None:
        """Stops the schedule from firing until it is resumed. Raises `NotFound` if the schedule does not exist."""
        request = schedules_pb2.PauseScheduleRequest(schedule=self.name)
        await self._session.cluster.call(methods.PAUSE_SCHEDULE, request, Idempotency.IDEMPOTENT)

    async def resume(self) -> None:
        """Resumes the schedule from its next due time. Raises `NotFound` if it does not exist."""
        request = schedules_pb2.ResumeScheduleRequest(schedule=self.name)
        await self._session.cluster.call(methods.RESUME_SCHEDULE, request, Idempotency.IDEMPOTENT)

    async def trigger(self) -> Firing:
        """Triggers the schedule immediately, in addition to its regular runs.

        Check the `outcome` of the result to see whether the message was stored.

        Raises `NotFound` if the schedule does not exist. If the response is lost, raises `OutcomeUnknown` instead of
        retrying.
        """
        request = schedules_pb2.TriggerScheduleRequest(schedule=self.name)
        return firing(
            (
                await self._session.cluster.call(methods.TRIGGER_SCHEDULE, request, Idempotency.NOT_IDEMPOTENT)
            ).response.firing
        )

    async def describe(self) -> ScheduleInfo:
        """Returns the schedule's definition, status and history. Raises `NotFound` if it does not exist."""
        response = await self._describe(0)
        return schedule_info(response.schedule, response.history)

    async def next(self, count: int = 1) -> list[datetime]:
        """Returns the next `count` due times (at most 1000) in the schedule's time zone.

        Raises `NotFound` if the schedule does not exist.
        """
        return due_times((await self._describe(count)).next_due)

    async def _describe(self, next_max: int) -> schedules_pb2.DescribeScheduleResponse:
        request = schedules_pb2.DescribeScheduleRequest(schedule=self.name, next_max=next_max)
        return (await self._session.cluster.call(methods.DESCRIBE_SCHEDULE, request, Idempotency.READ_ONLY)).response

    async def preview(
        self, when: Recurrence, count: int = 1, *, calendar: str | Named = "", when_closed: WhenClosed | None = None
    ) -> SchedulePreview:
        """Returns the next `count` due times of `when` and its interpretation, without declaring a schedule.

        Raises `InvalidArgument` if the expression is invalid.
        """
        made = definition(when, calendar=name_of(calendar), when_closed=when_closed)
        request = schedules_pb2.PreviewScheduleRequest(definition=made, next_max=count)
        response = (await self._session.cluster.call(methods.PREVIEW_SCHEDULE, request, Idempotency.READ_ONLY)).response
        return SchedulePreview(response)
