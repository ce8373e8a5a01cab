"""Runs a scenario on one broker and records what the client observes."""

import asyncio
import itertools
import re
import secrets
from collections import Counter
from contextlib import closing, suppress
from dataclasses import dataclass, field

from pika import spec

from connection import BrokerError, Connection
from permitted import EXEMPTIONS
from scenario import CHANNELS, CONFIRM_CHANNEL, TX_CHANNEL
from state import Consumer, Delivery, Forecast, Queue, State, is_transactional

# Longer than a millisecond, which is the resolution of Dwell's message order.
PAUSE_S = 0.015
POLLS_MAX = 20
DRAINED_MAX = 200


@dataclass
class Step:
    operation: dict
    observed: dict = field(default_factory=dict)  # Values by subject and field.
    note: str = ""  # Printed, but not compared.


def map_strings(function, value):
    if isinstance(value, dict):
        return {name: map_strings(function, item) for name, item in value.items()}
    if isinstance(value, list):
        return [map_strings(function, item) for item in value]
    return function(value) if isinstance(value, str) else value


class Run:
    def __init__(self, url, slowdown):
        self.url, self.pause_s = url, PAUSE_S * slowdown
        self.prefix = f"diff-{secrets.token_hex(6)}-"
        self.state, self.steps, self.skipped = State(), [], Counter()
        self.connection = None

    async def play(self, scenario):
        self.connection = await Connection.open(self.url)
        with closing(self.connection):
            for channel in CHANNELS:
                await self.open_channel(channel)
            try:
                for operation in scenario:
                    await self.step(operation)
            except BrokerError as error:
                self.steps[-1].observed = {("broker", "error"): error.code}
                self.steps[-1].note = self.local(error.text)
                self.connection.close()
                self.connection = await Connection.open(self.url)
                await self.open_channel(CONFIRM_CHANNEL)
            with closing(self.connection), suppress(BrokerError):
                await self.connection.call(
                    CONFIRM_CHANNEL,
                    *(spec.Queue.Delete(queue=self.remote(name)) for name in self.state.queues),
                    *(spec.Exchange.Delete(exchange=self.remote(name)) for name in self.state.exchanges),
                )
                await self.connection.call(0, spec.Connection.Close(200, "", 0, 0))
        return self

    def remote(self, value):
        """Prefixes the names of queues and exchanges, which isolates concurrent runs."""
        return map_strings(lambda text: self.prefix + text if re.fullmatch(r"[qx]\d", text) else text, value)

    def local(self, value):
        return map_strings(lambda text: text.replace(self.prefix, ""), value)

    async def open_channel(self, channel):
        modes = {CONFIRM_CHANNEL: [spec.Confirm.Select()], TX_CHANNEL: [spec.Tx.Select()]}
        for method in [spec.Channel.Open(), *modes.get(channel, [])]:
            await self.connection.call(channel, method)

    async def step(self, original):
        operation = {"channel": CONFIRM_CHANNEL} | original
        if not self.is_applicable(operation):
            return
        deliveries = self.resolve(operation)
        forecast = Forecast(self.state, operation, deliveries)
        reasons = [name for name, applies in EXEMPTIONS.items() if applies(self.state, operation, forecast.moves)]
        if reasons or forecast.has_race():
            self.skipped[reasons[0] if reasons else "race"] += 1
            if operation["op"] == "commit":
                await self.step(original | {"op": "rollback"})
            return
        note = ", ".join(f"{each.body} from {each.queue} on channel {each.channel}" for each in deliveries)
        self.steps.append(Step(original | ({"queue": operation["queue"]} if "queue" in original else {}), note=note))
        replies = await self.perform(operation["channel"], operation, deliveries)
        self.update(operation["channel"], operation, deliveries)
        if operation["op"] == "get":
            self.state.get_channels.add(operation["channel"])
        counts = {}
        if operation["op"] not in ("exchange", "queue", "bind", "unbind", "drain"):
            counts = await self.wait_until_idle(operation["channel"], forecast)
        self.record(operation, replies + self.connection.events)
        self.connection.events.clear()
        self.steps[-1].observed |= counts
        requeued = {move.target for move in forecast.moves if move.cause == "requeue"}
        for name, queue in self.state.queues.items():
            queue.has_requeued = queue.ready > 0 and (queue.has_requeued or name in requeued)

    def is_applicable(self, operation):
        """Returns whether the objects that an operation needs exist. Consumers never compete, since that is a race."""
        state, name, channel = self.state, operation["op"], operation["channel"]
        if name in ("exchange", "queue"):
            return True
        if {operation.get(key, "") for key in ("exchange", "queue", "target")} - {"", *state.exchanges, *state.queues}:
            return False
        consumed = [queue for queue, consumer in state.consumers.items() if consumer.channel == channel]
        match name:
            case "ack" | "nack" | "reject" | "republish":
                return bool(state.unacknowledged)
            case "commit" | "rollback":
                return channel == TX_CHANNEL and bool(state.transaction)
            case "cancel":
                return bool(state.consumers)
            # RabbitMQ's quorum queues do not support a global prefetch limit.
            case "qos" if operation.get("shared"):
                return len(consumed) < 2 and not any(state.queues[queue].quorum for queue in consumed)
            case "consume" if channel in state.shared_prefetch and (
                consumed or state.queues[operation["queue"]].quorum
            ):
                return False
            case "consume":
                return operation["queue"] not in state.consumers
        return True

    def resolve(self, operation):
        """Fills in the fields that depend on earlier results, and returns the deliveries that the operation settles."""
        state = self.state
        match operation["op"]:
            case "get" if not state.queues[operation["queue"]].ready:
                operation["queue"] = next(
                    (name for name in state.queues if state.queues[name].ready), operation["queue"]
                )
            case "cancel":
                if operation["queue"] not in state.consumers:
                    operation["queue"] = min(state.consumers)
                operation["channel"] = state.consumers[operation["queue"]].channel
            case "republish":
                latest = state.unacknowledged[-1]
                operation.update(op="publish", body=latest.body, headers=latest.headers, properties=latest.properties)
                deaths = itertools.takewhile(
                    lambda death: death["reason"] != "rejected", latest.headers.get("x-death", [])
                )
                state.republished_deaths.update(death["queue"] for death in deaths)
            case "ack" | "nack" | "reject":
                chosen = state.unacknowledged[-1 - operation.get("delivery", 0) % len(state.unacknowledged)]
                operation["channel"] = chosen.channel
                if not operation.get("multiple"):
                    return [chosen]
                # Deliveries from different queues in one step get their tags in any order, so whole steps are settled.
                return [
                    each for each in state.unacknowledged if each.channel == chosen.channel and each.step <= chosen.step
                ]
            case "close" | "recover":
                return [
                    each for each in state.unacknowledged + self.uncommitted() if each.channel == operation["channel"]
                ]
        return []

    def uncommitted(self):
        return [delivery for _, deliveries in self.state.transaction for delivery in deliveries]

    def consumer_tag(self, queue):
        return f"{queue}/{len(self.steps)}"

    def method(self, operation, deliveries):
        get = self.remote(operation).get
        exchange, queue, key, arguments = get("exchange"), get("queue"), get("key"), get("arguments", {})
        tag = max((delivery.tag for delivery in deliveries), default=0)
        binding = {"routing_key": key, "arguments": arguments}
        if operation.get("target") in self.state.queues:
            target, binding = spec.Queue, binding | {"exchange": exchange, "queue": get("target")}
        else:
            target, binding = spec.Exchange, binding | {"source": exchange, "destination": get("target")}
        return {
            "exchange": lambda: spec.Exchange.Declare(exchange=exchange, type=get("type"), arguments=arguments),
            "queue": lambda: spec.Queue.Declare(queue=queue, durable=True, arguments=arguments),
            "bind": lambda: target.Bind(**binding),
            "unbind": lambda: target.Unbind(**binding),
            "purge": lambda: spec.Queue.Purge(queue=queue),
            "publish": lambda: spec.Basic.Publish(exchange=exchange, routing_key=key, mandatory=get("mandatory")),
            "get": lambda: spec.Basic.Get(queue=queue, no_ack=get("no_ack")),
            "drain": lambda: spec.Basic.Get(queue=queue, no_ack=True),
            "qos": lambda: spec.Basic.Qos(prefetch_count=get("prefetch"), global_qos=get("shared")),
            "consume": lambda: spec.Basic.Consume(
                queue=queue, consumer_tag=self.consumer_tag(operation["queue"]), no_ack=get("no_ack")
            ),
            "cancel": lambda: spec.Basic.Cancel(self.state.consumers[operation["queue"]].tag),
            "ack": lambda: spec.Basic.Ack(tag, get("multiple")),
            "nack": lambda: spec.Basic.Nack(tag, get("multiple"), get("requeue")),
            "reject": lambda: spec.Basic.Reject(tag, get("requeue")),
            "recover": lambda: spec.Basic.Recover(requeue=True),
            "close": lambda: spec.Channel.Close(200, "", 0, 0),
            "commit": spec.Tx.Commit,
            "rollback": spec.Tx.Rollback,
        }[operation["op"]]()

    async def perform(self, channel, operation, deliveries):
        """Sends an operation and returns its replies."""
        connection, method, replies = self.connection, self.method(operation, deliveries), []
        match operation["op"]:
            case "publish":
                headers = self.remote(operation.get("headers")) or None
                properties = spec.BasicProperties(headers=headers, **operation.get("properties", {}))
                connection.send(channel, method, properties, operation["body"].encode())
                while channel == CONFIRM_CHANNEL and not {"Basic.Ack", "Basic.Nack"} & {each.NAME for each in replies}:
                    replies.append(await connection.receive())
            case "ack" | "nack" | "reject":
                connection.send(channel, method)
            case "drain":
                replies = await connection.call(channel, method)
                while isinstance(replies[-1], spec.Basic.GetOk) and len(replies) < DRAINED_MAX:
                    replies += await connection.call(channel, method)
            case "close":
                replies = await connection.call(channel, method)
                await self.open_channel(channel)
            case _:
                replies = await connection.call(channel, method)
        return replies

    def update(self, channel, operation, deliveries):
        state = self.state
        state.unacknowledged = [each for each in state.unacknowledged if each not in deliveries]
        match operation["op"]:
            case _ if is_transactional(operation):
                state.transaction.append((operation, deliveries))
            case "exchange":
                state.exchanges[operation["exchange"]] = operation
            case "queue":
                state.queues[operation["queue"]] = Queue(operation.get("arguments", {}))
            case "bind":
                state.bindings.append(operation)
            case "qos" if operation.get("shared"):
                state.shared_prefetch.add(channel)
            case "consume":
                queue = operation["queue"]
                state.consumers[queue] = Consumer(channel, self.consumer_tag(queue), operation.get("no_ack"))
            case "cancel":
                del state.consumers[operation["queue"]]
            case "rollback":
                state.unacknowledged += self.uncommitted()
            case "close":
                state.consumers = {queue: each for queue, each in state.consumers.items() if each.channel != channel}
                state.shared_prefetch.discard(channel)
        if channel == TX_CHANNEL and operation["op"] in ("close", "commit", "rollback"):
            state.transaction.clear()

    async def wait_until_idle(self, channel, forecast):
        """Waits for short TTLs to pass and for two polls to agree. Returns the queue lengths."""
        queues = self.state.queues
        polls = [spec.Queue.Declare(queue=self.remote(name), passive=True) for name in queues]
        previous, delay_s = None, forecast.expiry_ms() / 1000
        hops = max((len(move.path) for move in forecast.moves), default=0)
        for _ in range(POLLS_MAX):
            await asyncio.sleep(self.pause_s)
            counts = {}
            for name, reply in zip(queues, await self.connection.call(channel, *polls), strict=True):
                queues[name].ready = reply.message_count
                counts[name, "ready"] = reply.message_count
            current = (counts, len(self.connection.events))
            if current == previous or not (forecast.moves or self.state.consumers):
                break
            if previous is None:
                await asyncio.sleep(delay_s + hops * self.pause_s)
            previous = current
        return counts

    def record(self, operation, methods):
        """Records methods in order for each consumer. The order between consumers is undefined."""
        streams = {}
        for method in methods:
            consumed = method.consumer_tag.partition("/")[0] if isinstance(method, spec.Basic.Deliver) else ""
            streams.setdefault(consumed, []).append(method)
        observed = self.steps[-1].observed
        for consumed, stream in sorted(streams.items()):
            subject = f"consumer of {consumed}" if consumed else "channel"
            summary = [f"{method.NAME} {getattr(method, 'body', '')}".strip() for method in stream]
            observed[subject, "deliveries" if consumed else "replies"] = summary
            for index, method in enumerate(stream):
                observed |= {
                    (f"{subject} [{index}]", name): value for name, value in self.local(fields(method)).items()
                }
                if consumed in self.state.consumers and not self.state.consumers[consumed].no_ack:
                    self.hold(consumed, method)
                elif isinstance(method, spec.Basic.GetOk) and operation["op"] == "get" and not operation.get("no_ack"):
                    self.hold(operation["queue"], method)

    def hold(self, queue, method):
        properties = {name: value for name, value in self.local(vars(method.properties)).items() if value is not None}
        headers = properties.pop("headers", {})
        delivery = Delivery(
            method.channel, method.delivery_tag, len(self.steps), queue, method.body, headers, properties
        )
        self.state.unacknowledged.append(delivery)


def fields(method):
    """Returns the comparable fields, properties and headers of a method."""
    names = ["exchange", "routing_key", "redelivered", "message_count", "reply_code"]
    result = {name: getattr(method, name, None) for name in names}
    if hasattr(method, "properties"):
        result |= vars(method.properties)
        result |= result.pop("headers") or {}
        deaths = [death | {"time": type(death.get("time")).__name__} for death in result.pop("x-death", [])]
        for name in sorted({name for death in deaths for name in death}):
            result[f"x-death.{name}"] = [death.get(name) for death in deaths]
    return {name: value for name, value in result.items() if value is not None}
