"""Exchange routing for the fake broker."""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import grpc

from dwell.fake.queue import RequestError
from dwell.v1 import exchanges_pb2, message_pb2


@dataclass(slots=True)
class Exchange:
    """An exchange and its bindings."""

    proto: exchanges_pb2.Exchange
    bindings: list[exchanges_pb2.Binding] = field(default_factory=list)


def unbind(exchanges: dict[str, Exchange], matches: Callable[[exchanges_pb2.Binding], bool]) -> bool:
    """Removes the matching bindings and returns whether there were any.

    Also deletes each auto-delete exchange that loses its last binding.
    """
    affected = [exchange for exchange in exchanges.values() if any(map(matches, exchange.bindings))]
    for exchange in affected:
        exchange.bindings = [binding for binding in exchange.bindings if not matches(binding)]
        if exchange.proto.auto_delete and not exchange.bindings:
            remove(exchanges, exchange.proto.name)
    return bool(affected)


def remove(exchanges: dict[str, Exchange], name: str) -> None:
    """Removes an exchange and all bindings from or to it."""
    exchanges.pop(name, None)
    unbind(exchanges, lambda binding: binding.to_exchange == name)


def route(exchanges: Mapping[str, Exchange], name: str, key: str, message: message_pb2.Message) -> set[str]:
    """Returns the names of the matching queues. Raises `RequestError` if the exchange does not exist."""
    find(exchanges, name)
    queues, passed, ahead = set(), set(), [name]
    while ahead:
        exchange = exchanges.get(ahead.pop())
        if not exchange or exchange.proto.name in passed:
            continue
        passed.add(exchange.proto.name)
        if exchange.proto.kind == exchanges_pb2.EXCHANGE_KIND_CONSISTENT_HASH:
            bindings = _select(exchange.bindings, _hash_key(exchange.proto, key, message))
        else:
            bindings = [one for one in exchange.bindings if _matches(exchange.proto.kind, one, key, message.headers)]
        queues |= {one.queue for one in bindings if one.queue}
        ahead += [one.to_exchange for one in bindings if one.to_exchange] if bindings else [exchange.proto.alternate]
    return queues


def find(exchanges: Mapping[str, Exchange], name: str) -> Exchange:
    """Returns the named exchange. Raises `RequestError` if it does not exist."""
    if name not in exchanges:
        raise RequestError(grpc.StatusCode.NOT_FOUND, f"exchange `{name}` does not exist")
    return exchanges[name]


def weight(binding: exchanges_pb2.Binding) -> int:
    """Returns the weight of a consistent-hash binding. Raises `RequestError` if its key is not a valid weight."""
    key, limit = binding.routing_key, 2**32 - 1
    if not re.fullmatch(r"\+?[0-9]+", key) or not 1 <= int(key) <= limit:
        raise RequestError(
            grpc.StatusCode.INVALID_ARGUMENT,
            f"the binding key must be an integer weight between 1 and {limit} (got `{key}`)",
        )
    return int(key)


def _hash_key(exchange: exchanges_pb2.Exchange, key: str, message: message_pb2.Message) -> str:
    match exchange.hash_property:
        case exchanges_pb2.HASH_PROPERTY_MESSAGE_ID:
            return message.message_id
        case exchanges_pb2.HASH_PROPERTY_CORRELATION_ID:
            return message.correlation_id
        case exchanges_pb2.HASH_PROPERTY_TIMESTAMP:
            return ""
    return message.headers.get(exchange.hash_header, "") if exchange.hash_header else key


def _select(bindings: list[exchanges_pb2.Binding], key: str) -> list[exchanges_pb2.Binding]:
    """Selects at most one binding by weighted rendezvous hashing. The hash function differs from the server's."""

    def score(binding: exchanges_pb2.Binding) -> float:
        return random.Random(repr((binding.queue, binding.to_exchange, key))).expovariate(weight(binding))

    oldest = {(one.queue, one.to_exchange): one for one in reversed(bindings)}
    return sorted(oldest.values(), key=score)[:1]


def _matches(
    kind: exchanges_pb2.ExchangeKind, binding: exchanges_pb2.Binding, key: str, headers: Mapping[str, str]
) -> bool:
    match kind:
        case exchanges_pb2.EXCHANGE_KIND_DIRECT:
            return bool(binding.routing_key == key)
        case exchanges_pb2.EXCHANGE_KIND_TOPIC:
            return _words_match(_words(binding.routing_key), _words(key))
        case exchanges_pb2.EXCHANGE_KIND_HEADERS:
            found = [headers.get(name) == value for name, value in binding.headers.items()]
            return any(found) if binding.match_any else all(found)
    return True


def _words(key: str) -> list[str]:
    return key.split(".") if key else []


def _words_match(pattern: list[str], words: list[str]) -> bool:
    if not pattern:
        return not words
    if pattern[0] == "#":
        return any(_words_match(pattern[1:], words[start:]) for start in range(len(words) + 1))
    return bool(words) and pattern[0] in ("*", words[0]) and _words_match(pattern[1:], words[1:])
