"""Types that describe exchanges."""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal, cast

from dwell.enums import word
from dwell.times import from_epoch_milliseconds
from dwell.v1 import exchanges_pb2

type ExchangeKind = Literal["direct", "topic", "fanout", "headers", "consistent_hash"]
"""The exchange type. Exchanges route by exact key, key pattern, headers or hash, or broadcast to all bindings."""

type HashProperty = Literal["message_id", "correlation_id", "timestamp"]
"""A property that a consistent-hash exchange can hash. Only messages published over AMQP have a timestamp."""


@dataclass(frozen=True, slots=True)
class ExchangeInfo:
    """A snapshot of an exchange's state."""

    name: str
    kind: ExchangeKind
    alternate: str
    """The exchange that receives unroutable messages, or empty if there is none."""
    auto_delete: bool
    """True if the exchange is deleted when its last outgoing binding is removed."""
    bindings: int
    created_at: datetime
    warnings: tuple[str, ...]
    """Human-readable descriptions of configuration problems that cause message loss."""
    hash_header: str = ""
    """The header that a consistent-hash exchange hashes instead of the routing key, or empty if there is none."""
    hash_property: HashProperty | None = None
    """The property that a consistent-hash exchange hashes instead of the routing key."""


def exchange_info(exchange: exchanges_pb2.Exchange) -> ExchangeInfo:
    """Converts a protobuf exchange to an `ExchangeInfo`."""
    hash_property = cast(HashProperty, word(exchanges_pb2.HashProperty, exchange.hash_property))
    return ExchangeInfo(
        name=exchange.name,
        kind=cast(ExchangeKind, word(exchanges_pb2.ExchangeKind, exchange.kind)),
        alternate=exchange.alternate,
        auto_delete=exchange.auto_delete,
        bindings=exchange.bindings,
        created_at=from_epoch_milliseconds(exchange.created_at_ms),
        warnings=tuple(exchange.warnings),
        hash_header=exchange.hash_header,
        hash_property=hash_property if exchange.hash_property else None,
    )
