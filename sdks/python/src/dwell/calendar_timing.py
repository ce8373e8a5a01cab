"""The calendar that computes the due time of a message."""

from dataclasses import KW_ONLY, dataclass

from dwell.times import Duration


@dataclass(frozen=True, slots=True)
class CalendarTiming:
    """A calendar that computes a due time, once.

    It starts from `delay`, `due_at` or now, counts the working delay if there is one, and moves to the first open instant.
    """

    name: str
    """The name of the calendar."""
    _: KW_ONLY
    time_zone: str = ""
    """The recipient's IANA time zone, such as "Asia/Tokyo". It replaces the calendar's zone."""
    working_time: Duration = 0
    """A delay that counts only the time during which the calendar is open."""
    working_days: int = 0
    """A delay in working days. Cannot be combined with `working_time`."""
