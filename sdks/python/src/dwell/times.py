"""Validates durations and times, and converts them to and from the millisecond values that the API uses."""

import math
from datetime import UTC, datetime, timedelta, timezone
from typing import SupportsFloat

from dwell.duration_text import parse_nanoseconds
from dwell.errors import InvalidArgument

type Duration = timedelta | str | float
"""A `timedelta`, a number of seconds, or a string such as "250ms", "1h 30m" or "PT15M" (units: ms, s, m, h, d, w)."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_RETRY_DELAY_MAX_MS = 3650 * 86_400_000
_ABSOLUTE_PARAMETERS = {"delay": "due_at", "ttl": "expires_at"}


def milliseconds(duration: Duration, parameter: str, *, positive: bool = False) -> int:
    """Converts a duration to whole milliseconds. A positive duration is never rounded down to 0.

    Raises `InvalidArgument` if the duration is malformed, negative, or 0 although it must be `positive`. The server
    checks all other limits. `parameter` is the name to use in the error message.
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
    if rounded >= 2**63:
        raise _out_of_range(parameter, "must be less than 2^63 ms", duration)
    if positive and not rounded:
        raise _out_of_range(parameter, "must be at least 1ms", duration)
    return rounded


def retry_delay(duration: Duration, parameter: str, *, positive: bool = False) -> int:
    """Converts the delay of a nack. See `milliseconds`.

    The upper limit is checked here, because the server's answer may arrive after the handler has returned.
    """
    if (delay_ms := milliseconds(duration, parameter, positive=positive)) > _RETRY_DELAY_MAX_MS:
        raise _out_of_range(parameter, "must be at most 10 years", duration)
    return delay_ms


def seconds(duration: Duration, parameter: str) -> float:
    """Converts a client-side timeout to seconds. See `milliseconds`."""
    return milliseconds(duration, parameter) / 1_000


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
        raise InvalidArgument(f"`{parameter}` must have a time zone, such as tzinfo=datetime.UTC (got {time})")
    return (time - _EPOCH) // _MILLISECOND


def from_epoch_milliseconds(time_ms: int, utc_offset_s: int = 0) -> datetime:
    """Converts Unix milliseconds to a datetime with the given UTC offset."""
    return (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(timezone(timedelta(seconds=utc_offset_s)))


def optional_time(time_ms: int) -> datetime | None:
    """Converts Unix milliseconds to a datetime. Returns None for 0, which the API uses for an unset time."""
    return from_epoch_milliseconds(time_ms) if time_ms else None
