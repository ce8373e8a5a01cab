"""Rate limits and their text form."""

import re
from dataclasses import dataclass

from dwell.errors import InvalidArgument
from dwell.times import Duration

_TEXT = re.compile(r"\s*([0-9]{1,20})\s*/\s*(\S.*?)\s*")


@dataclass(frozen=True, slots=True)
class RateLimit:
    """A limit of `count` evenly spaced deliveries per `interval`, across all consumers. Retries count as deliveries.

    No window of one interval contains more than `count + burst - 1` deliveries. A string such as "100/s" or "10/5m" is
    accepted in place of a limit with the default burst.
    """

    count: int
    """The number of deliveries per interval, from 1 to 1,000,000."""
    interval: Duration = "1s"
    """The length of the interval, from 100 ms to 31 days."""
    burst: int = 1
    """The number of messages that can be delivered at once after an idle period, at most 1,000,000."""


def parse_rate_limit(limit: RateLimit | str, parameter: str) -> RateLimit:
    """Parses `limit` if it is a string. Raises `InvalidArgument`, naming `parameter`, if it is malformed."""
    if isinstance(limit, str) and (parts := _TEXT.fullmatch(limit)):
        count, interval = parts.groups()
        limit = RateLimit(int(count), f"1{interval}" if interval.isalpha() else interval)
    if not isinstance(limit, RateLimit):
        raise InvalidArgument(
            f"`{parameter}` must be a rate such as '100/s' or '10/5m', or a `dwell.RateLimit` (got {limit!r})"
        )
    return limit
