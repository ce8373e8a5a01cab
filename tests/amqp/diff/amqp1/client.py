"""Performs a scenario's operations on one broker, and records what a client observes."""

from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from pika import spec
from proton import symbol, uint

from amqp1.codec import composite, encode, section, sections_of
from amqp1.messages import (
    address_of,
    comparable,
    describe,
    describe_091,
    encode_message,
    headers_of,
    label_of,
    symbolic,
)
from amqp1.session import RECEIVER, SENDER, Link, Session, condition_of, description_of
from connection import Connection

CHANNEL = 1


@dataclass
class Consumer:
    link: Link
    is_stopped: bool = False  # Whether the last flow was a drain, or withdrew the credit.
    unsettled: list = field(default_factory=list)  # Pairs of a delivery ID and the delivery's fields.


class Client:
    def __init__(self, session, connection):
        self.session, self.connection = session, connection
        self.requests = self.replies = None  # The management links.
        self.calls = 0
        self.senders, self.consumers, self.published = {}, {}, []
        self.observed, self.note = {}, ""  # Of the current operation.
        self.settled = []  # Pairs of a delivery's fields and the operation that ended it.

    @classmethod
    async def open(cls, url):
        self = cls(await Session.open(url), await Connection.open(url))
        pair = {"settled": True, "name": "management", "properties": {symbol("paired"): True}}
        self.requests = await self.session.attach(SENDER, "/management", **pair)
        self.replies = await self.session.attach(RECEIVER, "/management", **pair)
        await self.connection.call(CHANNEL, spec.Channel.Open())
        await self.connection.call(CHANNEL, spec.Confirm.Select())
        return self

    def close(self):
        self.session.close()
        self.connection.close()

    async def call(self, method, path, body=None, request_id="poll"):
        """Sends a management request, and returns the properties and the value of the reply."""
        properties = composite("properties", message_id=request_id, to=path, subject=method, reply_to="$me")
        # The broker grants credit in batches.
        await self.session.until(lambda: self.requests.flows[-1].count + self.requests.flows[-1].credit > self.calls)
        self.calls += 1
        self.session.flow(self.replies, 1)
        self.session.transfer(self.requests, encode(properties, section("value", body)), settled=True)
        await self.session.until(lambda: self.replies.deliveries)
        reply = {name: value for name, value, _ in sections_of(self.replies.deliveries.pop().payload)}
        return reply["properties"], reply.get("value")

    async def poll(self, queues):
        """Records the lengths of queues, and the deliveries that arrive until the last reply."""
        for name in queues:
            _, queue = await self.call("GET", address_of(["queues", name]))
            self.observed[name, "ready"] = int(queue["message_count"]) if isinstance(queue, dict) else None
        for name, consumer in list(self.consumers.items()):
            self.collect(name)
            if consumer.link.detach:
                self.observed[name, "consumer"] = f"detach {condition_of(consumer.link.detach)}"
                del self.consumers[name]
        for address, link in list(self.senders.items()):
            if link.detach:
                self.reply(f"detach {condition_of(link.detach)}", link.detach)
                del self.senders[address]

    def collect(self, queue):
        consumer = self.consumers[queue]
        while consumer.link.deliveries:
            transfer = consumer.link.deliveries.pop(0)
            fields = describe(transfer.payload, self.published) | {"settled": bool(transfer.settled)}
            self.record_delivery(queue, fields)
            if not transfer.settled:
                consumer.unsettled.append((transfer.id, fields))

    def record_delivery(self, queue, fields):
        labels = self.observed.setdefault((queue, "deliveries"), [])
        labels.append(label_of(fields))
        self.observed |= {((queue, len(labels)), name): value for name, value in fields.items()}

    def reply(self, text, frame=None):
        self.observed.setdefault(("broker", "replies"), []).append(text.strip())
        self.note = description_of(frame) or self.note

    async def request(self, operation):
        path = address_of(operation["path"])
        properties, value = await self.call(operation["method"], path, operation.get("body"), operation["id"])
        self.reply(properties["subject"])
        self.observed["reply", "correlation_id"] = properties["correlation_id"]
        if isinstance(value, dict):
            self.observed |= {("reply", f"reply.{name}"): comparable(item) for name, item in value.items()}
        elif isinstance(value, str):
            self.note = value
        else:
            self.observed["reply", "reply"] = comparable(value)

    async def unbind(self, operation):
        """Looks up a binding's location, as RabbitMQ's clients do, and deletes it."""
        binding = operation["binding"]
        names = {"source": "src", "destination_queue": "dstq", "destination_exchange": "dste", "binding_key": "key"}
        query = urlencode({short: binding[name] for name, short in names.items() if name in binding}, quote_via=quote)
        properties, found = await self.call("GET", f"/bindings?{query}")
        self.reply(properties["subject"])
        found = found if isinstance(found, list) else []
        self.observed["reply", "bindings"] = sorted((comparable(each["arguments"]) for each in found), key=repr)
        for each in found:
            # Like RabbitMQ's Java client, this compares the types of the arguments too.
            if repr(comparable(each["arguments"])) == repr(comparable(binding.get("arguments"))):
                properties, _ = await self.call("DELETE", each.pop("location"))
                self.reply(properties["subject"])
                self.observed["reply", "binding"] = comparable(each)

    async def attach(self, operation):
        link = await self.session.attach(operation["receiver"], address_of(operation["address"]))
        await self.session.detach(link)
        self.reply(f"detach {condition_of(link.detach)}", link.detach)

    async def publish(self, operation):
        address = None if operation.get("anonymous") else address_of(operation["address"])
        settled = operation.get("settled", False)
        if (address, settled) not in self.senders:
            self.senders[address, settled] = await self.session.attach(SENDER, address, settled)
        link = self.senders[address, settled]
        if link.detach:
            return
        self.published.append(encode_message(operation))
        delivery = self.session.transfer(link, self.published[-1], settled)
        await self.session.until(lambda: settled or link.detach or delivery in self.session.outcomes)
        if outcome := self.session.outcomes.get(delivery):
            self.reply(f"{outcome.kind} {condition_of(outcome)}", outcome)

    async def flow(self, operation):
        """Sets the credit of a queue's only consumer, which it attaches if necessary."""
        queue = operation["queue"]
        if queue not in self.consumers:
            link = await self.session.attach(RECEIVER, address_of(["queues", queue]), operation.get("settled", False))
            if link.detach:
                return self.reply(f"detach {condition_of(link.detach)}", link.detach)
            self.consumers[queue] = Consumer(link)
        consumer = self.consumers[queue]
        link, drain, echo = consumer.link, operation.get("drain", False), operation.get("echo", False)
        consumer.is_stopped = drain or operation["credit"] == 0
        link.flows.clear()
        limit = link.count + operation["credit"]
        self.session.flow(link, operation["credit"], drain, echo)
        if drain or echo:
            await self.session.until(lambda: link.detach or link.flows)
        for flow in link.flows:
            # An echo may precede or follow the deliveries, but the sum of the count and the credit is the same.
            credit = flow.credit if drain else "any"
            self.reply(
                f"flow credit={credit} drain={bool(flow.drain)} excess={(flow.count + flow.credit - limit) % 2**32}"
            )

    async def settle(self, operation):
        consumer = self.consumers.get(operation["queue"])
        if not consumer or not consumer.unsettled:
            return
        delivery, fields = consumer.unsettled.pop(operation.get("delivery", 0) % len(consumer.unsettled))
        flags = {name: operation.get(name) for name in ("delivery_failed", "undeliverable_here")}
        annotations = symbolic(operation.get("annotations", {})) or None
        state = composite(operation["outcome"], annotations=annotations, **flags)
        self.session.send("disposition", role=RECEIVER, first=uint(delivery), settled=True, state=state)
        self.settled.append((fields, operation | {"is_stopped": consumer.is_stopped}))

    async def detach(self, operation):
        if consumer := self.consumers.pop(operation["queue"], None):
            await self.session.detach(consumer.link)
            self.reply(f"detach {condition_of(consumer.link.detach)}", consumer.link.detach)
            self.settled += [(fields, operation) for _, fields in consumer.unsettled]

    async def publish_091(self, operation):
        properties = spec.BasicProperties(headers=headers_of(operation), **operation.get("properties", {}))
        method = spec.Basic.Publish(exchange=operation["exchange"], routing_key=operation["key"])
        self.connection.send(CHANNEL, method, properties, b"\xffbody")
        self.reply((await self.connection.receive()).NAME)

    async def get_091(self, operation):
        [method] = await self.connection.call(CHANNEL, spec.Basic.Get(queue=operation["queue"], no_ack=True))
        if isinstance(method, spec.Basic.GetOk):
            self.record_delivery(operation["queue"], describe_091(method))
