"""What a client knows about a broker, and where its next operation might move messages.

The forecast errs towards too many moves. It decides what to skip and how long to wait, never what is correct.
"""

import math
from dataclasses import dataclass, field

from scenario import BODY_BYTES_MAX, LONG_TTL_MS, SHORT_TTL_MS, TX_CHANNEL


@dataclass
class Queue:
    arguments: dict
    ready: int = 0
    has_requeued: bool = False  # Whether a ready message may have been requeued.

    def __post_init__(self):
        argument = self.arguments.get
        self.quorum = argument("x-queue-type") == "quorum"
        self.at_least_once = "x-dead-letter-strategy" in self.arguments
        self.overflow = argument("x-overflow", "drop-head")
        self.ttl_ms = argument("x-message-ttl", LONG_TTL_MS)
        self.capacity = min(
            argument("x-max-length", math.inf), argument("x-max-length-bytes", math.inf) / BODY_BYTES_MAX
        )
        self.rejects = self.overflow != "drop-head"


@dataclass
class Consumer:
    channel: int
    tag: str
    no_ack: bool


@dataclass
class Delivery:
    channel: int
    tag: int
    step: int
    queue: str
    body: str
    headers: dict
    properties: dict


@dataclass
class Move:
    """A message's possible arrival in a queue."""

    cause: str  # "publish", "requeue", "reject", or "automatic" for any other dead letter
    path: tuple  # The queues that it has left during this operation.
    target: str
    ttl_ms: int
    overflows: bool


@dataclass
class State:
    exchanges: dict = field(default_factory=dict)
    queues: dict = field(default_factory=dict)
    bindings: list = field(default_factory=list)
    consumers: dict = field(default_factory=dict)  # By queue.
    shared_prefetch: set = field(default_factory=set)  # The channels that have a global prefetch limit.
    get_channels: set = field(default_factory=set)  # The channels that have used basic.get.
    unacknowledged: list = field(default_factory=list)
    transaction: list = field(default_factory=list)  # Uncommitted operations, with the deliveries that they settle.
    keys: dict = field(default_factory=dict)  # All routing keys that a message may have had, by queue.
    republished_deaths: set = field(default_factory=set)  # The queues in republished x-death headers.

    def route(self, exchange, keys, visited=()):
        """Returns the queues that an exchange might route to."""
        if exchange == "":
            return keys & self.queues.keys()
        if exchange not in self.exchanges or exchange in visited:
            return set()
        declaration = self.exchanges[exchange]
        targets = {
            binding["target"]
            for binding in self.bindings
            if binding["exchange"] == exchange and (declaration["type"] != "direct" or binding["key"] in keys)
        }
        targets.add(declaration.get("arguments", {}).get("alternate-exchange"))
        return (targets & self.queues.keys()).union(*(self.route(name, keys, (*visited, exchange)) for name in targets))


class Forecast:
    """The moves that an operation might cause, given the deliveries that it settles."""

    def __init__(self, state, operation, deliveries):
        self.state, self.channel, self.moves = state, operation["channel"], []
        if operation["op"] == "commit":
            for pending in state.transaction:
                self.add(*pending)
        elif not is_transactional(operation):
            self.add(operation, deliveries)

    def add(self, operation, deliveries):
        if operation["op"] == "publish":
            headers = operation.get("headers", {})
            keys = {operation["key"], *headers.get("CC", []), *headers.get("BCC", [])}
            for target in sorted(self.state.route(operation["exchange"], keys)):
                self.arrive("publish", (), target, keys, operation.get("properties", {}))
        for delivery in deliveries:
            keys = self.state.keys.get(delivery.queue, set())
            if operation.get("requeue") or operation["op"] in ("close", "recover"):
                self.arrive("requeue", (), delivery.queue, keys, delivery.properties)
            elif operation["op"] != "ack":
                self.dead_letter("reject", (delivery.queue,), keys)

    def arrive(self, cause, path, target, keys, properties):
        queue = self.state.queues[target]
        self.state.keys.setdefault(target, set()).update(keys)
        ttl_ms = min(queue.ttl_ms, int(properties.get("expiration", LONG_TTL_MS)))
        overflows = queue.ready + sum(move.target == target for move in self.moves) + 1 > queue.capacity
        self.moves.append(Move(cause, path, target, ttl_ms, overflows))
        if cause == "automatic" and target in path[1:]:
            return
        if overflows and queue.overflow != "reject-publish":
            self.dead_letter("automatic", (*path, target), self.state.keys[target])
        elif ttl_ms < LONG_TTL_MS or (cause == "requeue" and "x-delivery-limit" in queue.arguments):
            self.dead_letter("automatic", (*path, target), keys)

    def dead_letter(self, cause, path, keys):
        arguments = self.state.queues[path[-1]].arguments
        if "x-dead-letter-routing-key" in arguments:
            keys = {arguments["x-dead-letter-routing-key"]}
        for target in sorted(self.state.route(arguments.get("x-dead-letter-exchange"), keys)):
            self.arrive(cause, path, target, keys, {})

    def expiry_ms(self):
        """Returns the time after which all short TTLs have passed."""
        # Dwell gives a busy consumer a grace period, shorter than SHORT_TTL_MS, to take a message with a TTL of 0.
        waits = [
            move
            for move in self.moves
            if move.ttl_ms == SHORT_TTL_MS or (move.ttl_ms == 0 and move.target in self.state.consumers)
        ]
        return SHORT_TTL_MS * len({len(move.path) for move in waits})

    def has_race(self):
        """Returns whether the result might depend on how RabbitMQ schedules its queue processes."""
        senders = {}
        for move in self.moves:
            # A settlement frees global prefetch credit through another process, which can overtake the message.
            settled = move.cause == "requeue" or move.path
            if settled and self.channel in self.state.shared_prefetch and move.target in self.state.consumers:
                return True
            # A message that returns to a queue does so after its first arrival.
            if move.target not in move.path:
                senders.setdefault(move.target, set()).add(move.path[-1:])
        if any(len(each) > 1 for each in senders.values()):
            return True
        for name, queue in self.state.queues.items():
            arrivals = [move for move in self.moves if move.target == name]
            first = [move for move in arrivals if move.cause != "automatic" or name not in move.path]
            if len(first) < 2:
                continue
            # The first of several messages may or may not have expired, or completed a cycle, when the next arrives.
            ttls_ms = {move.ttl_ms for move in first}
            if min(ttls_ms) < LONG_TTL_MS and (len(ttls_ms) > 1 or any(move.overflows for move in first)):
                return True
            if min(ttls_ms) < LONG_TTL_MS and "x-max-priority" in queue.arguments:
                return True
            if len({move.path for move in arrivals}) > 1 and any(move.overflows for move in arrivals):
                return True
        return False


def is_transactional(operation):
    return operation["channel"] == TX_CHANNEL and operation["op"] in ("publish", "ack", "nack", "reject")
