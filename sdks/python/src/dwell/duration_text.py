"""Parses the duration grammar that all Dwell programs share. See docs/concepts/time.md."""

import re
import string
from fractions import Fraction

_SECOND_NS = 10**9
_MAX_MS = 2**63 - 1
_UNITS_NS = {
    name: unit_ns
    for names, unit_ns in [
        ("ns nsec nanos", 1),
        ("us µs usec", 1_000),
        ("ms msec millis millisecond milliseconds", 1_000_000),
        ("s sec secs second seconds", _SECOND_NS),
        ("m min mins minute minutes", 60 * _SECOND_NS),
        ("h hr hrs hour hours", 3_600 * _SECOND_NS),
        ("d day days", 86_400 * _SECOND_NS),
        ("w wk wks week weeks", 604_800 * _SECOND_NS),
    ]
    for name in names.split()
}
_CALENDAR_UNITS = {"mo", "month", "months", "y", "yr", "yrs", "year", "years"}
_MALFORMED = "must be a duration such as 250ms, 5s, 15m, 1h 30m or PT15M"

_NUMBER = r"\d+(?:\.\d{1,9})?"
_PART = re.compile(rf"({_NUMBER})\s*([A-Za-zµ]+)\s*", re.ASCII)
_PARTS = re.compile(f"(?:{_PART.pattern})+", re.ASCII)
# Each group is named after its unit.
_ISO_8601 = re.compile(
    rf"P(?=.)((?P<y>{_NUMBER})Y)?((?P<mo>{_NUMBER})M)?((?P<w>{_NUMBER})W)?((?P<d>{_NUMBER})D)?"
    rf"(T(?=.)((?P<h>{_NUMBER})H)?((?P<m>{_NUMBER})M)?((?P<s>{_NUMBER})S)?)?",
    re.ASCII | re.IGNORECASE,
)


def parse_nanoseconds(text: str) -> int:
    """Parses a duration such as "250ms", "1h 30m" or "PT15M".

    Raises `ValueError` with a message that is meant to follow the name of the parameter.
    """
    text = text.strip(string.whitespace)
    total_ns = sum(int(Fraction(number) * _unit_ns(unit)) for number, unit in _parts(text.removeprefix("-")))
    if text.startswith("-"):
        raise ValueError("must not be negative")
    if total_ns > _MAX_MS * _UNITS_NS["ms"]:
        raise ValueError(f"must be at most {_MAX_MS}ms")
    return total_ns


def _parts(text: str) -> list[tuple[str, str]]:
    """Returns each number with its unit."""
    if iso := _ISO_8601.fullmatch(text.replace(",", ".")):
        return [(number, unit) for unit, number in iso.groupdict().items() if number]
    if text == "0" or _PARTS.fullmatch(text):
        return _PART.findall(text)
    raise ValueError(_MALFORMED)


def _unit_ns(unit: str) -> int:
    if unit == "M":
        raise ValueError(
            "must not use the ambiguous unit `M`: use `m` for minutes, or days such as 30d instead of months"
        )
    if unit in _CALENDAR_UNITS:
        raise ValueError("must not use months or years, which vary in length: use days, such as 30d or 365d")
    if unit not in _UNITS_NS:
        raise ValueError(_MALFORMED)
    return _UNITS_NS[unit]
