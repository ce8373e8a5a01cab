"""Conversion of RabbitMQ and `x-dwell-*` queue arguments to Dwell queue settings."""

import dataclasses
import logging
from collections.abc import Callable, Mapping
from typing import Any, cast

import dwell
from dwell.rate_limits import parse_rate_limit
from dwell.settings import FIELDS, setting_to_proto
from dwell.wire.status import parameter_name

_log = logging.getLogger("dwell")


def _seconds(milliseconds: float) -> float:
    return milliseconds / 1000


def _attempts(returns: int) -> int:
    return returns + 1


_SETTINGS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "x-message-ttl": ("message_ttl", _seconds),
    "x-expires": ("idle_ttl", _seconds),
    "x-max-length": ("messages_max", int),
    "x-max-length-bytes": ("bytes_max", int),
    "x-max-priority": ("priority_max", int),
    "x-delivery-limit": ("attempts_max", _attempts),
    "x-dead-letter-strategy": ("dead_letter_strategy", lambda strategy: strategy.replace("-", "_")),
    "x-single-active-consumer": ("single_active_consumer", bool),
    "x-dwell-version": ("version", int),
}
_IGNORED = {
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-leader-locator",
    "x-quorum-initial-group-size",
}
_COMBINED = {
    "x-dead-letter-exchange": "dead_letter",
    "x-dead-letter-routing-key": "dead_letter",
    "x-overflow": "overflow",
}

_PREFIX = "x-dwell-"


class Declaration(dwell.QueueSettings, total=False):
    """The arguments of `dwell.Queue.declare`."""

    version: int


def settings(arguments: Mapping[str, Any], *, auto_delete: bool) -> Declaration:
    """Converts queue arguments to settings. Logs a warning for each unsupported argument.

    Raises `dwell.InvalidArgument` if an `x-dwell-*` argument has the wrong type.
    """
    found: dict[str, Any] = {}
    for argument, value in arguments.items():
        if argument in _SETTINGS:
            setting, convert = _SETTINGS[argument]
            found[setting] = convert(value)
        elif setting := _extension(argument):
            found[setting] = _extension_value(setting, argument, arguments)
        elif _extension(limit := argument.replace("-burst", "-limit")):
            if limit not in arguments:
                raise dwell.InvalidArgument(f"`{argument}` requires `{limit}`")
        elif argument not in _IGNORED | _COMBINED.keys():
            _log.warning("ignoring queue argument %s, which this transport does not support", argument)
    if auto_delete:
        found["auto_delete"] = True
    if "x-expires" in arguments:
        found["idle_discards"] = True
    if "x-dead-letter-exchange" in arguments:
        key = arguments.get("x-dead-letter-routing-key")
        found["dead_letter"] = dwell.DeadLetter(arguments["x-dead-letter-exchange"], key)
    if arguments.keys() & {"x-max-length", "x-max-length-bytes", "x-overflow"}:
        found.setdefault("overflow", _overflow(arguments))
    return cast(Declaration, found)


def argument_name(arguments: Mapping[str, Any], path: str) -> str:
    """Returns the queue argument for a protobuf field path, as it is spelled in `arguments` if it occurs there."""
    setting, _, part = parameter_name(path).partition(".")
    given = {_SETTINGS[one][0] if one in _SETTINGS else _COMBINED.get(one) or _extension(one): one for one in arguments}
    argument = given.get(setting, _PREFIX + setting.replace("_", "-"))
    return argument.replace("-limit", "-burst") if part == "burst" else argument


def _extension(argument: str) -> str:
    """Returns the setting that an `x-dwell-*` argument names, or "". The AMQP gateway's names omit a final `-max`."""
    name = argument.removeprefix(_PREFIX).replace("-", "_")
    candidates = (name, f"{name}_max") if argument.startswith(_PREFIX) else ()
    return next((one for one in candidates if one in dwell.QueueSettings.__annotations__), "")


def _extension_value(setting: str, argument: str, arguments: Mapping[str, Any]) -> Any:
    value = arguments[argument]
    if FIELDS[setting].name.endswith("_ms") and isinstance(value, int | float):
        value = _seconds(value)
    elif argument.endswith("-limit") and (burst := argument.replace("-limit", "-burst")) in arguments:
        value = dataclasses.replace(parse_rate_limit(value, argument), burst=arguments[burst])
    setting_to_proto(setting, value, argument)
    return value


def _overflow(arguments: Mapping[str, Any]) -> str:
    if arguments.get("x-overflow", "drop-head") != "drop-head":
        return "reject"
    return "dead_letter_head" if "x-dead-letter-exchange" in arguments else "drop_head"
