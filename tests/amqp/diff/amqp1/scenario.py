"""Generates an AMQP 1.0 scenario from a seed. Operations are named after the methods of `Client`."""

from random import Random
from uuid import UUID

from proton import byte, float32, int32, short, symbol, timestamp, ubyte, uint, ulong, ushort

from scenario import KEYS, LONG_TTL_MS, PATTERNS, PROPERTIES, operation, present

DEAD_LETTERS, MISSING_QUEUE, MISSING_EXCHANGE = "q7", "q9", "x9"
IDS = ["order-1", ulong(7), ulong(2**63), UUID(int=2**100 + 5), b"ascii", b"\xff\x00"]
# There is no UUID among these, because RabbitMQ cannot convert one to a 0-9-1 header.
VALUES = ["one", "", "é", True, 1, 2**40, 1.5, float32(0.25), symbol("name"), b"\xff", timestamp(1_700_000_000_123)]
VALUES += [byte(-1), short(-2), int32(-3), ubyte(200), ushort(4), uint(5), ulong(6)]
PROPERTY_VALUES = {
    "message_id": IDS,
    "correlation_id": IDS,
    "user_id": [b"guest"],
    "subject": ["a.b"],
    "reply_to": ["/queues/replies", "replies"],
    "content_type": [symbol("text/plain"), symbol("application/json")],
    "content_encoding": [symbol("identity")],
    "creation_time": [timestamp(1_700_000_000_123)],
    "group_id": ["group"],
    "group_sequence": [uint(3)],
    "reply_to_group_id": ["replies"],
}
BODY_KINDS = ["data", "data", "data", "data sections", "sequence", "string", "binary", "map", "null"]
BODY_SIZES = [0, 5, 5, 5, 300, 3_950, 9_000, 140_000]
INVALID_ARGUMENTS = [{"x-queue-type": "unknown"}, {"x-message-ttl": -1}, {"x-max-length": "one"}, {"x-overflow": "no"}]


class Generator(Random):
    def __init__(self, seed):
        super().__init__(seed)
        self.queues = [f"q{index}" for index in range(self.randint(1, 2))]
        types = ["direct", "fanout", "headers", "topic"]
        self.exchanges = {f"x{index}": self.choice(types) for index in range(self.randint(1, 2))}
        self.bindings = [self.binding() for _ in range(self.randint(1, 4))]
        self.declarations = [self.exchange(name) for name in self.exchanges]
        self.declarations += [self.queue(name) for name in [*self.queues, DEAD_LETTERS]]
        self.published = 0

    def scenario(self):
        operations = self.declarations + [self.request("POST", ["bindings"], body) for body in self.bindings]
        for _ in range(self.randint(6, 12)):
            operations += self.action()
        for queue in [*self.queues, DEAD_LETTERS]:
            operations += [operation("detach", queue=queue), operation("flow", queue=queue, credit=50, drain=True)]
        # Deleting these earlier would make most other operations fail.
        path = self.choice(self.declarations)["path"]
        if self.random() < 0.5:
            operations.append(operation("detach", queue=path[1]))
        return [*operations, self.request("DELETE", path), self.publish(path) | {"after_deletion": True}]

    def maybe(self, probability, *values):
        return self.choice(values) if self.random() < probability else None

    def some(self, probability, choices):
        return present({name: self.maybe(probability, *values) for name, values in choices.items()})

    def request(self, method, path, body=None):
        return operation("request", method=method, path=path, id=self.choice(IDS), body=body)

    def exchange(self, name):
        return self.request("PUT", ["exchanges", name], {"type": self.exchanges[name], "durable": True})

    def queue(self, name):
        arguments = {"x-queue-type": self.choice([None, "classic", "quorum"])}
        if name != DEAD_LETTERS and self.random() < 0.7:
            arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD_LETTERS}
        if name != DEAD_LETTERS and arguments["x-queue-type"] != "quorum" and self.random() < 0.2:
            arguments |= {"x-max-length": 2, "x-overflow": self.choice(["drop-head", "reject-publish"])}
        arguments["x-message-ttl"] = self.maybe(0.1, LONG_TTL_MS)
        return self.request("PUT", ["queues", name], {"durable": True, "arguments": present(arguments)})

    def binding(self):
        source = self.choice(list(self.exchanges))
        target = self.choice(self.queues * 4 + list(self.exchanges))
        arguments = {}
        if self.exchanges[source] == "headers":
            arguments = self.routing_headers() | {"x-match": self.choice(["all", "any"])}
        return {
            "source": source,
            "destination_queue" if target in self.queues else "destination_exchange": target,
            "binding_key": self.choice(PATTERNS if self.exchanges[source] == "topic" else [*KEYS, "a/b +é"]),
            "arguments": arguments,
        }

    def routing_headers(self):
        return self.some(0.4, {"color": [1, "one"], "size": [1, "one"]})

    def address(self):
        binding = self.choice(self.bindings)
        exchange = ["exchanges", binding["source"]]
        queue = ["queues", self.choice(self.queues)]
        return self.choice(
            [queue] * 3 + [exchange, [*exchange, binding["binding_key"]], [*exchange, self.choice(KEYS)]]
        )

    def bad_address(self):
        missing = [["queues", MISSING_QUEUE], ["exchanges", MISSING_EXCHANGE], ["exchanges", MISSING_EXCHANGE, "a"]]
        malformed = ["/queues/", "/queues/a/b", "/exchanges/", "/exchanges/amq.default/a", "/exchanges/amq.direct/a/b"]
        return self.choice(missing * 2 + malformed)

    def label(self):
        self.published += 1
        return f"m{self.published}"

    def publish(self, address):
        rate = self.choice([0, 0.2, 0.5])
        header = {"durable": [True, False], "priority": [ubyte(0), ubyte(4)], "ttl": [uint(LONG_TTL_MS)]}
        return operation(
            "publish",
            address=address,
            anonymous=self.maybe(0.4, True),
            settled=self.maybe(0.1, True),
            header=self.some(rate, header),
            annotations=self.some(rate, {"x-note": VALUES, "x-opt-list": [[1, "two"]]}),
            properties=self.some(rate, PROPERTY_VALUES),
            label=self.label(),
            headers=self.routing_headers() | self.some(rate, {"any": VALUES, "x-any": VALUES}),
            body=(self.choice(BODY_KINDS), self.choice(BODY_SIZES)),
            footer=self.some(rate / 2, {"x-checksum": [b"\1\2"]}),
        )

    def publish_091(self, queue):
        binding = self.choice(self.bindings)
        exchange, key = self.choice([("", queue), ("", queue), (binding["source"], binding["binding_key"])])
        properties = {name: [value] for name, value in PROPERTIES.items()}
        properties |= {"priority": [0, 4], "expiration": [str(LONG_TTL_MS)], "user_id": ["guest"]}
        values = ["one", True, 1, 2**40, b"\xff", [1, "two"], {"nested": 1}]
        headers = self.routing_headers() | self.some(0.3, {"any": values, "x-any": values})
        return operation(
            "publish_091",
            exchange=exchange,
            key=key,
            label=self.label(),
            properties=self.some(0.3, properties),
            headers=headers,
        )

    def flow(self, queue):
        mode = self.choice([{}, {"drain": True}, {"drain": True}, {"echo": True}])
        return operation(
            "flow", queue=queue, credit=self.choice([0, 1, 1, 2, 5]), settled=self.maybe(0.1, True), **mode
        )

    def settlement(self, queue):
        outcome = self.choice(["accepted", "rejected", "released", "modified", "modified"])
        fields = {}
        if outcome == "modified":
            fields = self.some(0.6, {"delivery_failed": [True, True, False], "undeliverable_here": [True, False]})
            fields["annotations"] = self.some(0.2, {"x-opt-reason": ["busy"]})
        return operation("settle", queue=queue, outcome=outcome, delivery=self.maybe(0.4, 1, 2), **fields)

    def redeclaration(self):
        declaration = self.choice(self.declarations)
        changes = [{}, {"auto_delete": True}, {"durable": False}]
        if declaration["path"][0] == "queues":
            arguments = declaration["body"]["arguments"]
            changes += [{"arguments": arguments | {"x-max-length": 9}}, {"exclusive": True}]
        else:
            changes += [{"type": "fanout"}, {"internal": True}, {"arguments": {"alternate-exchange": MISSING_EXCHANGE}}]
        return self.request("PUT", declaration["path"], declaration["body"] | self.choice(changes))

    def invalid_request(self):
        binding = self.choice(self.bindings)
        requests = [
            ("GET", ["queues", MISSING_QUEUE]),
            ("DELETE", ["queues", MISSING_QUEUE]),
            ("DELETE", ["queues", MISSING_QUEUE, "messages"]),
            ("DELETE", ["exchanges", self.choice([MISSING_EXCHANGE, "amq.direct", "amq.default"])]),
            ("PUT", ["queues", "amq.reserved"], {"durable": True}),
            ("PUT", ["queues", "q8"], {"durable": True, "arguments": self.choice(INVALID_ARGUMENTS)}),
            ("PUT", ["queues", "q8"], {"durable": True, "auto_delete": True, "arguments": {"x-queue-type": "quorum"}}),
            ("PUT", ["exchanges", "amq.reserved"], {"type": "direct"}),
            ("PUT", ["exchanges", "x8"], {"type": "unknown"}),
            ("POST", ["bindings"], binding | {"source": self.choice([MISSING_EXCHANGE, ""])}),
            ("POST", ["bindings"], {name: MISSING_QUEUE if "dest" in name else binding[name] for name in binding}),
        ]
        return self.request(*self.choice(requests))

    def action(self):
        """Returns a few related operations."""
        queue = self.choice(self.queues)
        source = self.choice([queue, queue, queue, DEAD_LETTERS])
        take = operation("flow", queue=queue, credit=self.randint(1, 3), drain=True)
        get = operation("get_091", queue=source)
        binding = self.choice(self.bindings)
        address = self.choice([self.address(), self.bad_address()])
        weights, actions = zip(
            (6, lambda: [self.publish(self.address()) for _ in range(self.randint(1, 3))]),
            (1, lambda: [self.publish(self.bad_address())]),
            (2, lambda: [self.publish_091(queue)]),
            (2, lambda: [self.publish(["queues", queue]), get]),
            (4, lambda: [self.flow(source)]),
            (3, lambda: [self.settlement(queue)]),
            (5, lambda: [self.publish(["queues", queue]), take, self.settlement(queue), take, self.settlement(queue)]),
            (2, lambda: [operation("detach", queue=source)]),
            (2, lambda: [operation("attach", receiver=self.choice([False, True]), address=address)]),
            (1, lambda: [self.request("GET", ["queues", queue])]),
            (1, lambda: [self.request("DELETE", ["queues", queue, "messages"])]),
            (1, lambda: [operation("unbind", binding=binding)]),
            (2, lambda: [self.redeclaration()]),
            (2, lambda: [self.invalid_request()]),
            strict=True,
        )
        return self.choices(actions, weights)[0]()
