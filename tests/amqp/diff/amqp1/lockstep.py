"""Runs a scenario on both brokers, one operation at a time.

AMQP 1.0 has no reply to a settlement or to credit. So after each operation, the test polls both brokers with round
trips until their observations agree and have stopped changing, or until a deadline.
"""

import asyncio
import re
import secrets
import time
from collections import Counter
from contextlib import closing, suppress
from dataclasses import dataclass, field

from amqp1.client import Client
from amqp1.messages import label_of, origin_of
from amqp1.permitted import FINAL_RULES, RULES, Mismatch
from compare import Comparison, show
from connection import BrokerError
from runner import Step, map_strings

AGREEMENT_TIMEOUT_S = 0.3
NAME = r"[qx]\d"


@dataclass
class Transcript:
    steps: list = field(default_factory=list)
    skipped: Counter = field(default_factory=Counter)  # How often each permitted difference was seen.


class Lockstep(Comparison):
    SKIPPED_LABEL = "Permitted differences"

    async def play(self, scenario, slowdown=1):
        rabbitmq, dwell = [await Client.open(url) for url in self.urls]
        with closing(rabbitmq), closing(dwell):
            run = Run(rabbitmq, dwell, slowdown, self.ignored)
            for operation in scenario:
                if not await run.step(operation):
                    break
        for url in self.urls:
            await run.delete_objects(url)
        return run.transcripts


class Run:
    def __init__(self, rabbitmq, dwell, slowdown, ignored):
        self.clients, self.slowdown, self.ignored = (rabbitmq, dwell), slowdown, ignored
        self.transcripts = (Transcript(), Transcript())
        # Both brokers get the same names, so that they get the same bytes.
        self.prefix = f"diff-{secrets.token_hex(6)}-"
        self.declared = {}  # The body of the first successful declaration, by kind and name.
        self.sent = {}  # Publish operations, by the label of their message.

    async def step(self, original):
        """Performs an operation, and returns whether the scenario can continue."""
        operation = map_strings(lambda text: self.prefix + text if re.fullmatch(NAME, text) else text, original)
        if "label" in operation:
            self.sent[operation["label"]] = operation
        for client in self.clients:
            client.observed, client.note = {}, ""
        await self.on_both(lambda client: getattr(client, operation["op"])(operation))
        if operation.get("method") == "PUT" and self.clients[0].observed.get(("broker", "replies")) in (
            ["201"],
            ["204"],
        ):
            self.declared.setdefault(tuple(operation["path"]), operation.get("body", {}))
        expected, permitted, agree = await self.wait_for_agreement(operation)

        self.transcripts[0].skipped.update(permitted)
        observations = (expected, self.clients[1].observed)
        for transcript, client, observed in zip(self.transcripts, self.clients, observations, strict=True):
            transcript.steps.append(Step(original, observed, client.note))
        return agree and not self.has_failed() and FINAL_RULES.isdisjoint(permitted)

    async def wait_for_agreement(self, operation):
        queues = [name for kind, name in self.declared if kind == "queues"]
        deadline = time.monotonic() + AGREEMENT_TIMEOUT_S * self.slowdown
        history = []
        while True:
            is_late = time.monotonic() > deadline
            # Only messages move in the background, and a declaration moves none.
            if operation.get("method") not in ("PUT", "POST", "GET"):
                await self.on_both(lambda client: client.poll(queues))
            expected, permitted = self.reconcile(operation)
            history.append([self.shown(expected), self.shown(self.clients[1].observed)])
            agree = history[-1][0] == history[-1][1]
            is_stable = history[-1 - self.slowdown :] == [history[-1]] * (1 + self.slowdown)
            if self.has_failed() or (is_stable and (agree or is_late)):
                return expected, permitted, agree

    def reconcile(self, operation):
        """Returns RabbitMQ's observations, with Dwell's in the place of permitted differences, and the rules used."""
        expected, actual = dict(self.clients[0].observed), self.clients[1].observed
        permitted = []
        for key in expected | actual:
            if show(expected.get(key)) == show(actual.get(key)):
                continue
            mismatch = self.mismatch(operation, key)
            if rule := next((name for name, explains in RULES.items() if explains(mismatch)), None):
                if rule in FINAL_RULES:
                    return actual, [rule]
                expected[key] = actual.get(key)
                permitted.append(rule)
        return expected, permitted

    def mismatch(self, operation, key):
        rabbitmq, dwell = self.clients
        subject, name = key
        queue = subject[0] if isinstance(subject, tuple) else subject
        delivery = {name: value for (owner, name), value in rabbitmq.observed.items() if owner == subject}
        # A message that was routed to two queues has two copies, which can meet in the dead-letter queue.
        copy = (label_of(delivery), origin_of(delivery, queue))
        arguments = self.declared.get(("queues", queue), {}).get("arguments", {})
        return Mismatch(
            operation=operation,
            name=name,
            rabbitmq=rabbitmq.observed.get(key),
            dwell=dwell.observed.get(key),
            sent=self.sent.get(label_of(delivery), {}),
            settlements=[
                ending
                for fields, ending in rabbitmq.settled
                if (label_of(fields), origin_of(fields, ending["queue"])) == copy
            ],
            queue=queue,
            is_quorum=arguments.get("x-queue-type") == "quorum",
            has_delivery_limit="x-delivery-limit" in arguments,
            is_dead_letter=origin_of(delivery, queue) != queue,
            returned={label_of(fields) for fields, ending in rabbitmq.settled if ending["queue"] == queue},
        )

    def shown(self, observed):
        return {key: show(value) for key, value in observed.items() if value is not None and key[1] not in self.ignored}

    def has_failed(self):
        return any(("broker", "error") in client.observed for client in self.clients)

    async def on_both(self, action):
        async def attempt(client):
            try:
                await action(client)
            except BrokerError as error:
                client.observed, client.note = {("broker", "error"): error.code}, error.text

        if not self.has_failed():
            await asyncio.gather(*map(attempt, self.clients))

    async def delete_objects(self, url):
        # The scenario may have ended with the loss of its session.
        with closing(await Client.open(url)) as client, suppress(BrokerError):
            for kind, name in self.declared:
                if name.startswith(self.prefix):
                    await client.call("DELETE", f"/{kind}/{name}")
