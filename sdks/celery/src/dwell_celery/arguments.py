"""Conversion of RabbitMQ and `x-dwell-*` queue arguments to Dwell queue settings."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any, cast

import dwell
from dwell.outgoing import require_integer
from dwell.rate_limits import rate_limit_to_proto

_log = logging.getLogger("dwell")


def _seconds(milliseconds: int) -> float:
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
}
_IGNORED = {
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-leader-locator",
    "x-quorum-initial-group-size",
}
_COMBINED = {"x-dead-letter-exchange", "x-dead-letter-routing-key", "x-overflow"}

_CONCURRENCY_LIMITS = {"x-dwell-concurrency": "concurrency_max", "x-dwell-group-concurrency": "group_concurrency_max"}
_RATE_LIMITS = {"x-dwell-rate-limit": "rate_limit", "x-dwell-group-rate-limit": "group_rate_limit"}
_BURSTS = {"x-dwell-rate-limit": "x-dwell-rate-burst", "x-dwell-group-rate-limit": "x-dwell-group-rate-burst"}
_ROUND_ROBIN = "x-dwell-round-robin"
_LIMITS = {*_CONCURRENCY_LIMITS, *_RATE_LIMITS, *_BURSTS.values(), _ROUND_ROBIN}
_LIMIT_MAX = 1_000_000


def settings(arguments: Mapping[str, Any], *, auto_delete: bool) -> dwell.QueueSettings:
    """Converts queue arguments to settings. Logs a warning for each unsupported argument.

    Raises `dwell.InvalidArgument` if a limit is invalid.
    """
    found = _limits(arguments)
    for argument, value in arguments.items():
        if argument in _SETTINGS:
            setting, convert = _SETTINGS[argument]
            found[setting] = convert(value)
        elif argument not in _IGNORED | _COMBINED | _LIMITS:
            _log.warning("ignoring queue argument %s, which this transport does not support", argument)
    if auto_delete:
        found["auto_delete"] = True
    if "idle_ttl" in found:
        found["idle_discards"] = True
    if "x-dead-letter-exchange" in arguments:
        key = arguments.get("x-dead-letter-routing-key")
        found["dead_letter"] = dwell.DeadLetter(arguments["x-dead-letter-exchange"], key)
    if "messages_max" in found or "bytes_max" in found:
        found["overflow"] = _overflow(arguments)
    return cast(dwell.QueueSettings, found)


def _limits(arguments: Mapping[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = {
        setting: require_integer(argument, arguments[argument], 0, _LIMIT_MAX)
        for argument, setting in _CONCURRENCY_LIMITS.items()
        if argument in arguments
    }
    for argument, setting in _RATE_LIMITS.items():
        burst_argument = _BURSTS[argument]
        if argument in arguments:
            rate = rate_limit_to_proto(arguments[argument], argument)
            burst = require_integer(burst_argument, arguments.get(burst_argument, rate.burst), 0, _LIMIT_MAX)
            found[setting] = dwell.RateLimit(rate.count, f"{rate.interval_ms}ms", burst)
        elif burst_argument in arguments:
            raise dwell.InvalidArgument(f"`{burst_argument}` requires `{argument}`")
    if _ROUND_ROBIN in arguments:
        if not isinstance(arguments[_ROUND_ROBIN], bool):
            raise dwell.InvalidArgument(f"`{_ROUND_ROBIN}` must be True or False (got {arguments[_ROUND_ROBIN]!r})")
        found["round_robin"] = arguments[_ROUND_ROBIN]
    return found


def _overflow(arguments: Mapping[str, Any]) -> str:
    if arguments.get("x-overflow", "drop-head") != "drop-head":
        return "reject"
    return "dead_letter_head" if "x-dead-letter-exchange" in arguments else "drop_head"
