"""Generates a scenario, which is a list of operations, from a seed.

An operation is a dictionary with its name under "op". Queues are named q0, q1, ... and exchanges x0, x1, ...
"""

from random import Random

# A message expires either before the next operation or never, so results do not depend on a broker's speed.
SHORT_TTL_MS = 120
LONG_TTL_MS = 3_600_000
TTLS_MS = [0, SHORT_TTL_MS, SHORT_TTL_MS, LONG_TTL_MS]
BODY_BYTES_MAX = 8
# An operation without a channel uses the first.
CONFIRM_CHANNEL, PLAIN_CHANNEL, TX_CHANNEL = CHANNELS = (1, 2, 3)

KEYS = ["", "a", "a.b", "a.b.c"]
PATTERNS = ["#", "*", "a.*", "a.#", "#.b.#", "*.*.c"]
PROPERTIES = {
    "app_id": "shop",
    "content_encoding": "identity",
    "content_type": "text/plain",
    "correlation_id": "request",
    "delivery_mode": 2,
    "message_id": "duplicate",
    "reply_to": "replies",
    "timestamp": 1_700_000_000,
    "type": "order",
}


def operation(name, **fields):
    return {"op": name, **present(fields)}


def present(fields):
    return {name: value for name, value in fields.items() if value not in (None, {})}


class Generator(Random):
    def __init__(self, seed):
        super().__init__(seed)
        self.queues = [f"q{index}" for index in range(self.randint(2, 4))]
        types = ["direct", "fanout", "headers", "topic"]
        self.exchanges = {f"x{index}": self.choice(types) for index in range(self.randint(1, 3))}
        self.channels = self.choice([[CONFIRM_CHANNEL], [CONFIRM_CHANNEL, PLAIN_CHANNEL], CHANNELS])
        # Each scenario omits some features, so that the others interact more often.
        features = ["cc", "expiration", "limit", "priority", "quorum", "ttl"]
        self.rate = {feature: self.choice([0, 0.3, 0.6]) for feature in features}
        self.published = 0

    def scenario(self):
        operations = [self.exchange(name) for name in self.exchanges] + [self.queue(name) for name in self.queues]
        bindings = [self.binding() for _ in range(self.randint(2, 6))]
        operations += bindings
        for _ in range(self.randint(6, 14)):
            operations += self.action(bindings)
        return operations + [operation("drain", queue=name) for name in self.queues]

    def maybe(self, probability, *values):
        return self.choice(values) if self.random() < probability else None

    def key(self):
        return self.choice(self.queues * 2 + KEYS)

    def headers(self):
        return present({name: self.maybe(0.3, 1, "one") for name in ["color", "size", "x-tenant"]})

    def exchange(self, name):
        arguments = present({"alternate-exchange": self.maybe(0.3, *self.exchanges)})
        return operation("exchange", exchange=name, type=self.exchanges[name], arguments=arguments)

    def queue(self, name):
        quorum = self.maybe(self.rate["quorum"], "quorum")
        arguments = {"x-queue-type": quorum, "x-message-ttl": self.maybe(self.rate["ttl"], *TTLS_MS)}
        if quorum:
            arguments["x-delivery-limit"] = self.maybe(0.6, 0, 1, 2)
        else:
            arguments["x-max-priority"] = self.maybe(self.rate["priority"], 1, 5)
        if self.random() < self.rate["limit"]:
            arguments["x-max-length"] = self.maybe(0.7, 0, 1, 2, 3)
            arguments["x-max-length-bytes"] = self.maybe(0.4, 0, 6, 12, 16)
            arguments["x-overflow"] = self.maybe(0.8, "drop-head", "reject-publish", "reject-publish-dlx")
        if self.random() < 0.75:
            arguments["x-dead-letter-exchange"] = self.choice(["", "", *self.exchanges])
            arguments["x-dead-letter-routing-key"] = self.maybe(0.6, self.key())
            if quorum and self.random() < 0.3:
                arguments["x-dead-letter-strategy"] = "at-least-once"
                arguments["x-overflow"] = self.maybe(0.8, "reject-publish")
        return operation("queue", queue=name, arguments=present(arguments))

    def binding(self):
        source = self.choice(list(self.exchanges))
        target = self.choice(self.queues * 3 + list(self.exchanges))
        key = self.choice([*PATTERNS, self.key()]) if self.exchanges[source] == "topic" else self.key()
        arguments = {}
        if self.exchanges[source] == "headers":
            arguments = self.headers() | {"x-match": self.maybe(0.8, "all", "any", "all-with-x", "any-with-x")}
        return operation("bind", exchange=source, target=target, key=key, arguments=present(arguments))

    def publish(self, channel, route):
        self.published += 1
        copies = {
            name: self.maybe(self.rate["cc"] / 2, [self.key()], [self.key(), self.key()]) for name in ["CC", "BCC"]
        }
        properties = dict(self.sample(list(PROPERTIES.items()), self.randint(0, 2)))
        properties["expiration"] = self.maybe(self.rate["expiration"], *map(str, TTLS_MS))
        properties["priority"] = self.maybe(self.rate["priority"], 0, 1, 3, 9)
        return operation(
            "publish",
            channel=channel,
            **route,
            body=f"m{self.published}".ljust(self.choice([4, BODY_BYTES_MAX]), "."),
            mandatory=self.maybe(0.3, True),
            properties=present(properties),
            headers=present(self.headers() | copies),
        )

    def settlement(self, delivery=None):
        """Returns an ack, nack or reject. `delivery` counts back from the latest unacknowledged delivery."""
        name = self.choice(["ack", "nack", "nack", "reject", "reject"])
        requeue = None if name == "ack" else self.maybe(0.5, True)
        multiple = None if name == "reject" else self.maybe(0.25, True)
        return operation(name, delivery=delivery, requeue=requeue, multiple=multiple)

    def action(self, bindings):
        """Returns a few related operations."""
        channel, queue = self.choice(self.channels), self.choice(self.queues)
        exchange = self.choice(["", self.choice(bindings)["exchange"]])
        route = {"exchange": exchange, "key": self.key() if exchange else queue}
        get = operation("get", channel=channel, queue=queue)
        republish = operation("republish", channel=channel, **route)
        qos = operation("qos", channel=channel, prefetch=self.randint(0, 2), shared=self.maybe(0.25, True))
        consume = operation("consume", channel=channel, queue=queue, no_ack=self.maybe(0.2, True))
        weights, actions = zip(
            (9, lambda: [self.publish(channel, route) for _ in range(self.randint(1, 3))]),
            (3, lambda: [get] * self.randint(1, 3)),
            (1, lambda: [get | {"no_ack": True}]),
            (5, lambda: [self.settlement(self.maybe(0.6, 1, 2))]),
            (2, lambda: [get, self.settlement()]),
            (4, lambda: [self.publish(channel, route), *[get, self.settlement()] * self.randint(1, 3)]),
            (1, lambda: [self.publish(channel, route), *[get, operation("reject"), get, republish] * 2]),
            (2, lambda: [self.publish(channel, route), *[get, republish, operation("ack")] * 2]),
            (1, lambda: [self.choice([qos, consume])]),
            (2, lambda: [qos, consume]),
            (2, lambda: [operation(self.choice(["cancel", "cancel", "purge"]), queue=queue)]),
            (2, lambda: [operation(self.choice(["close", "recover"]), channel=channel)]),
            (1, lambda: [self.choice([self.binding(), self.choice(bindings) | {"op": "unbind"}])]),
            strict=True,
        )
        operations = self.choices(actions, weights)[0]()
        if TX_CHANNEL in self.channels and self.random() < 0.7:
            operations.append(operation(self.maybe(0.2, "rollback") or "commit", channel=TX_CHANNEL))
        return operations
