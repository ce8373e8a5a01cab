"""Conversion between protobuf enum values and strings, such as `MESSAGE_STATE_READY` and "ready"."""

from typing import Any

from dwell.errors import InvalidArgument


def word(enumeration: Any, number: int) -> str:
    """Returns the string for an enum value, or "unspecified" if the value is unknown."""
    names: dict[int, str] = {value: name for name, value in enumeration.items()}
    return names.get(number, names[0]).removeprefix(_prefix(enumeration)).lower()


def number(enumeration: Any, word: str, parameter: str) -> int:
    """Returns the enum value for a string.

    Raises `InvalidArgument` if the string is not recognized. `parameter` is the name to use in the error message.
    """
    values: dict[str, int] = dict(enumeration.items())
    prefix = _prefix(enumeration)
    if (value := values.get(prefix + str(word).upper())) is None:
        known = ", ".join(repr(name.removeprefix(prefix).lower()) for name, value in values.items() if value)
        raise InvalidArgument(f"`{parameter}` must be one of {known} (got {word!r})")
    return value


def _prefix(enumeration: Any) -> str:
    first: str = next(name for name, value in enumeration.items() if value == 0)
    return first.removesuffix("UNSPECIFIED")
