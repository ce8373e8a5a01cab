"""Encoding and decoding of message bodies."""

from typing import Any

import msgspec

from dwell.errors import InvalidArgument

type Body = Any
"""A message body. `bytes` are sent unchanged, `str` as UTF-8, and anything else as JSON.

JSON can contain dataclasses, enums, sets, and `datetime`, `date`, `timedelta`, `UUID` and `Decimal` values. Times and
durations become ISO 8601 strings, nested `bytes` become Base64, and NaN and infinity become `null`.
"""


def encode(body: Body) -> tuple[bytes, str]:
    """Returns the encoded body and its MIME type. Raises `InvalidArgument` if the body cannot be encoded."""
    if isinstance(body, (bytes, bytearray, memoryview)):
        return bytes(body), ""
    if isinstance(body, str):
        return body.encode(), "text/plain; charset=utf-8"

    try:
        return _ENCODER.encode(body), "application/json"
    except TypeError as error:
        raise InvalidArgument(f"cannot encode `body` as JSON: {error}") from None


def decode(body: bytes, as_type: Any) -> Any:
    """Parses JSON into a value of `as_type`. Raises `ValueError` if the JSON is invalid or does not match the type."""
    try:
        return msgspec.json.decode(body, type=as_type)
    except msgspec.DecodeError as error:
        expected = as_type.__name__ if isinstance(as_type, type) and as_type is not Any else "JSON"
        raise ValueError(f"cannot decode the body as {expected}: {error}") from None


def _to_builtin(value: object) -> object:
    """Converts subclasses of the scalar types, such as Django's `SafeString`, which msgspec does not encode itself."""
    match value:
        case str():
            return str.__str__(value)
        case int():
            return int(value)
        case float():
            return float(value)
        case _:
            raise TypeError(f"{type(value).__name__} is not supported; convert it to a dataclass or a dict")


_ENCODER = msgspec.json.Encoder(enc_hook=_to_builtin)
