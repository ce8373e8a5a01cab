"""Operations on calendars, which tell messages, queues and schedules when work may happen."""

from dwell import aio
from dwell.blocking.loop import blocking, blocking_chain


class Calendar:
    """A handle to a calendar of opening hours, holidays and working days.

    Created by `Client.calendar`. The calendar does not have to exist yet.
    """

    def __init__(self, inner: aio.Calendar) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<Calendar {self.name}>"

    declare = blocking_chain(aio.Calendar.declare)
    delete = blocking(aio.Calendar.delete)
    describe = blocking(aio.Calendar.describe)
    preview = blocking(aio.Calendar.preview)
