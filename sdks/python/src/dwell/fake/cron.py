"""Cron expression parsing and evaluation."""

from __future__ import annotations

from datetime import date, datetime, time, timedelta, timezone
from zoneinfo import ZoneInfo

import grpc

from dwell.fake.queue import RequestError

_MONTHS = ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"]
_DAYS = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"]
_FIELDS: tuple[tuple[str, int, int, list[str]], ...] = (
    ("second", 0, 59, []),
    ("minute", 0, 59, []),
    ("hour", 0, 23, []),
    ("day of month", 1, 31, []),
    ("month", 1, 12, _MONTHS),
    ("day of week", 0, 7, _DAYS),
)
_SHORTHANDS = {
    "@yearly": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_DAYS_MAX = 366 * 8
"""The number of days to search for a due time. Leap days can be up to eight years apart."""


class Cron:
    """A cron expression with five fields and an optional leading seconds field.

    Supports numbers, three-letter names, `*`, lists, ranges and steps.
    """

    def __init__(self, expression: str, zone: str) -> None:
        """Parses an expression. Raises `RequestError` if it is invalid."""
        fields = _SHORTHANDS.get(expression, expression).split()
        fields = ["0", *fields] if len(fields) == 5 else fields
        if len(fields) != 6:
            raise _syntax_error(f"cron expression `{expression}` must have five or six fields")
        parsed = [_values(text, *about) for text, about in zip(fields, _FIELDS, strict=True)]
        self._seconds, self._minutes, self._hours, self._days, self._months, weekdays = parsed
        self._weekdays = {day % 7 for day in weekdays}
        self._either_day = not fields[3].startswith(("*", "?")) and not fields[5].startswith(("*", "?"))
        self._by_wall = not fields[2].startswith("*")
        self.zone = ZoneInfo(zone or "UTC")

    def next_after(self, after_ms: int) -> int:
        """Returns the first due time after `after_ms` in Unix milliseconds, or 0 if there is none."""
        after = datetime.fromtimestamp(after_ms / 1000, timezone.utc)
        first = after.astimezone(self.zone).date()
        for number in range(_DAYS_MAX):
            day = first + timedelta(days=number)
            if self._has(day) and (due := min((one for one in self._due_on(day) if one > after), default=None)):
                return round(due.timestamp()) * 1000
        return 0

    def _has(self, day: date) -> bool:
        by_date, by_weekday = day.day in self._days, day.isoweekday() % 7 in self._weekdays
        is_day = by_date or by_weekday if self._either_day else by_date and by_weekday
        return is_day and day.month in self._months

    def _due_on(self, day: date) -> set[datetime]:
        due = set()
        for at in (time(h, m, s) for h in self._hours for m in self._minutes for s in self._seconds):
            # When daylight saving time ends, some local times occur twice. The schedule fires on both occurrences only
            # if the hour field starts with `*`.
            for fold in (0,) if self._by_wall else (0, 1):
                moment = datetime.combine(day, at, self.zone).replace(fold=fold).astimezone(timezone.utc)
                exists = moment.astimezone(self.zone).time() == at
                if exists or self._by_wall:
                    due.add(moment if exists else self._end_of_gap(moment))
        return due

    def _end_of_gap(self, moment: datetime) -> datetime:
        """Returns the end of the daylight saving time gap that contains the nonexistent local time `moment`."""
        moment, minute = moment.replace(second=0), timedelta(minutes=1)
        offset = moment.astimezone(self.zone).utcoffset()
        while (moment - minute).astimezone(self.zone).utcoffset() == offset:
            moment -= minute
        return moment


def _values(text: str, field: str, low: int, high: int, names: list[str]) -> set[int]:
    values: set[int] = set()
    for item in text.upper().split(","):
        span, _, step = item.partition("/")
        first, dash, last = ("*", "", "") if span == "?" else span.partition("-")
        try:
            start = low if first == "*" else _number(first, low, names)
            end = _number(last, low, names) if dash else min(high, 6 if names is _DAYS else high)
            every = int(step or 1)
        except ValueError:
            raise _syntax_error(f"{field}: `{item}` is invalid or not supported by FakeServer") from None
        # Only the day-of-month field accepts a step larger than its range. For example, `*/100` matches only day 1.
        steps_max = 100 if field == "day of month" else high
        is_within = low <= start <= high and low <= end <= high and 0 < every <= steps_max
        has_steps_of_one = bool(step) and span == first != "*"
        if has_steps_of_one or not is_within:
            raise _syntax_error(f"{field}: `{item}` is not a valid value, range or step within {low}-{high}")
        if first != "*" and not dash:
            values.add(start)
        elif start <= end:
            values.update(range(start, end + 1, every))
        else:
            # The range wraps around, as in `22-2`.
            size = high - low + (not names or names is _MONTHS)
            values.update((one - low) % size + low for one in range(start, end + size + 1, every))
    return values


def _number(text: str, low: int, names: list[str]) -> int:
    return names.index(text) + low if text in names else int(text)


def _syntax_error(text: str) -> RequestError:
    return RequestError(grpc.StatusCode.INVALID_ARGUMENT, text)
