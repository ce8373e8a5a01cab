"""Operations on schedules, which publish a message repeatedly."""

from dwell import aio
from dwell.blocking.loop import blocking, blocking_chain
from dwell.schedules import SchedulePreview


class Schedule:
    """A handle to a schedule, which publishes a message once at each due time.

    Created by `Client.schedule`. The schedule does not have to exist yet.
    """

    def __init__(self, inner: aio.Schedule) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<Schedule {self.name}>"

    @property
    def declared(self) -> SchedulePreview | None:
        """The interpretation, warnings and next three due times from the last `declare` on this handle, if any."""
        return self._inner.declared

    declare = blocking_chain(aio.Schedule.declare)
    delete = blocking(aio.Schedule.delete)
    pause = blocking(aio.Schedule.pause)
    resume = blocking(aio.Schedule.resume)
    trigger = blocking(aio.Schedule.trigger)
    describe = blocking(aio.Schedule.describe)
    next = blocking(aio.Schedule.next)
    preview = blocking(aio.Schedule.preview)
