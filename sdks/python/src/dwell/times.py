"""Validates durations and times, and converts them to and from the millisecond values that the API uses."""

from __future__ import annotations

import math
from datetime import datetime, timedelta, timezone
from typing import NamedTuple, SupportsFloat, TypeAlias

from dwell.duration_text import parse_nanoseconds
from dwell.errors import InvalidArgument

Duration: TypeAlias = timedelta | str | float
"""A `timedelta`, a number of seconds, or a string such as "250ms", "1h 30m" or "PT15M" (units: ms, s, m, h, d, w)."""

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MILLISECOND = timedelta(milliseconds=1)
_DAY_MS = 86_400_000
_ABSOLUTE_PARAMETERS = {"delay": "due_at", "ttl": "expires_at"}


class Limits(NamedTuple):
    """The range that the server accepts for a duration. See docs/reference/limits.md."""

    max_ms: float
    max_text: str
    """The maximum value, formatted for error messages."""
    min_ms: int = 0
    allows_zero: bool = False
    """True if 0 is also accepted, even though it is below `min_ms`. A value of 0 selects the default."""


UNLIMITED = Limits(math.inf, "")
SERVER_CHECKED = Limits(2**63 - 1, "2^63 - 1 ms")
"""The range of a protobuf field, for values whose limits the server reports under the parameter's name."""
DELAY = Limits(3650 * _DAY_MS, "10 years")
POSITIVE = DELAY._replace(min_ms=1)
INTERVAL = DELAY._replace(min_ms=100)
UP_TO_A_DAY = Limits(_DAY_MS, "24 hours")
TIMEOUT = UP_TO_A_DAY._replace(min_ms=100, allows_zero=True)
WAIT = Limits(60_000, "60 seconds")


def milliseconds(duration: Duration, parameter: str, limits: Limits = DELAY) -> int:
    """Converts a duration to whole milliseconds. A positive duration is never rounded down to 0.

    Raises `InvalidArgument` if the duration is malformed or outside `limits`. `parameter` is the name to use in the
    error message.
    """
    if isinstance(duration, str):
        exact = _parse(duration, parameter)
    elif isinstance(duration, timedelta):
        exact = duration / _MILLISECOND
    elif isinstance(duration, (int, float, SupportsFloat)):
        exact = float(duration) * 1_000
    else:
        absolute = _ABSOLUTE_PARAMETERS.get(parameter) if isinstance(duration, datetime) else None
        hint = f"; use `{absolute}` for a point in time" if absolute else ""
        raise InvalidArgument(
            f"`{parameter}` must be a timedelta, a number of seconds or a string such as '15m' (got {duration}){hint}"
        )
    if not math.isfinite(exact):
        raise InvalidArgument(f"`{parameter}` must be finite (got {duration})")
    if exact < 0:
        raise _out_of_range(parameter, "must not be negative", duration)
    rounded = 1 if 0 < exact < 1 else round(exact)
    if rounded > limits.max_ms:
        raise _out_of_range(parameter, f"must be at most {limits.max_text}", duration)
    if rounded < limits.min_ms and not (rounded == 0 and limits.allows_zero):
        raise _out_of_range(parameter, f"must be at least {limits.min_ms}ms", duration)
    return rounded


def seconds(duration: Duration, parameter: str) -> float:
    """Converts a client-side timeout to seconds. No upper limit is enforced. See `milliseconds`."""
    return milliseconds(duration, parameter, UNLIMITED) / 1_000


def _out_of_range(parameter: str, requirement: str, duration: Duration) -> InvalidArgument:
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    value = duration if isinstance(duration, str) else f"{duration:.15g}s"
    return InvalidArgument(f"`{parameter}` {requirement} (got {value})")


def _parse(text: str, parameter: str) -> float:
    try:
        return parse_nanoseconds(text) / 1_000_000
    except ValueError as error:
        raise InvalidArgument(f"`{parameter}` {error} (got {text or repr(text)})") from None


def epoch_milliseconds(time: datetime, parameter: str) -> int:
    """Converts a datetime to Unix milliseconds.

    Raises `InvalidArgument` for naive datetimes and strings, because both are ambiguous. `parameter` is the name to use
    in the error message.
    """
    if not isinstance(time, datetime):
        raise InvalidArgument(f"`{parameter}` must be a datetime (got {time!r})")
    if time.utcoffset() is None:
        raise InvalidArgument(f"`{parameter}` must have a time zone, such as tzinfo=timezone.utc (got {time})")
    return (time - _EPOCH) // _MILLISECOND


def from_epoch_milliseconds(time_ms: int, utc_offset_s: int = 0) -> datetime:
    """Converts Unix milliseconds to a datetime with the given UTC offset."""
    return (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(timezone(timedelta(seconds=utc_offset_s)))


def optional_time(time_ms: int) -> datetime | None:
    """Converts Unix milliseconds to a datetime. Returns None for 0, which the API uses for an unset time."""
    return from_epoch_milliseconds(time_ms) if time_ms else None
