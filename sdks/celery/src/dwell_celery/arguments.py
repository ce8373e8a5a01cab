"""Conversion of RabbitMQ queue arguments to Dwell queue settings."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any, cast

import dwell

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
    "x-delivery-limit": ("attempts", _attempts),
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


def settings(arguments: Mapping[str, Any], *, auto_delete: bool) -> dwell.QueueSettings:
    """Converts queue arguments to settings. Logs a warning for each unsupported argument."""
    found: dict[str, Any] = {}
    for argument, value in arguments.items():
        if argument in _SETTINGS:
            setting, convert = _SETTINGS[argument]
            found[setting] = convert(value)
        elif argument not in _IGNORED | _COMBINED:
            _log.warning("ignoring queue argument %s, which Dwell does not support", argument)
    if auto_delete:
        found["auto_delete"] = True
    if "idle_ttl" in found:
        found["idle_discards"] = True
    if "x-dead-letter-exchange" in arguments:
        key = arguments.get("x-dead-letter-routing-key")
        found["dead_letters"] = dwell.DeadLetters(arguments["x-dead-letter-exchange"], key)
    if "messages_max" in found or "bytes_max" in found:
        found["overflow"] = _overflow(arguments)
    return cast(dwell.QueueSettings, found)


def _overflow(arguments: Mapping[str, Any]) -> str:
    if arguments.get("x-overflow", "drop-head") != "drop-head":
        return "reject"
    return "dead_letter_head" if "x-dead-letter-exchange" in arguments else "drop_head"
