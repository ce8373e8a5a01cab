"""One queue, and its messages."""

from __future__ import annotations

import copy
from collections import defaultdict, deque
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Any, TypeAlias

import grpc

from dwell.v1 import inventory_pb2, message_pb2, messages_pb2, queues_pb2

SCHEDULED = message_pb2.MESSAGE_STATE_SCHEDULED
READY = message_pb2.MESSAGE_STATE_READY
LEASED = message_pb2.MESSAGE_STATE_LEASED

Place: TypeAlias = tuple[int, int, int]
"""In the order of delivery: by priority, time, and sequence."""


class Refused(Exception):
    """What a server would refuse."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass(eq=False, slots=True)
class Consumer:
    """The stream of a program that consumes."""

    queue: Queue
    credit: int
    held: set[Message] = field(default_factory=set)
    answers: deque[Any] = field(default_factory=deque)
    """What it is to read, an error as the last."""


@dataclass(eq=False, slots=True)
class Message:
    """All times are in ms since the Unix epoch; 0: never."""

    queue: Queue
    sequence: int
    published: messages_pb2.PublishMessage
    published_at_ms: int
    ready_at_ms: int
    ttl_ms: int
    expire_at_ms: int
    deaths: list[message_pb2.Death]
    """The newest first."""
    first_death: message_pb2.Death | None
    state: message_pb2.MessageState = SCHEDULED
    expires_at_ms: int = 0
    tries: int = 0
    given_back: int = 0
    token: int = 0
    lease_ends_at_ms: int = 0
    consumer: Consumer | None = None

    def set_ready_at(self, time_ms: int) -> None:
        """Its age counts from there."""
        self.ready_at_ms = time_ms
        times_ms = (time_ms + self.ttl_ms if self.ttl_ms else 0, self.expire_at_ms)
        self.expires_at_ms = min((time_ms for time_ms in times_ms if time_ms), default=0)

    def next_change_ms(self) -> int:
        """When something happens to it by time alone."""
        if self.state == LEASED:
            return self.lease_ends_at_ms
        if self.state == READY:
            return self.expires_at_ms
        return min(self.ready_at_ms, self.expires_at_ms or self.ready_at_ms)

    def place(self) -> Place:
        """In the order of delivery."""
        return -self.published.message.priority, self.ready_at_ms, self.sequence

    def handle(self) -> message_pb2.Handle:
        """As the API has it."""
        return self.queue.handle(self.sequence)

    def shown(self, with_body: bool) -> inventory_pb2.StoredMessage:
        """To those who look at the queue."""
        shown = inventory_pb2.StoredMessage(
            handle=self.handle(),
            state=self.state,
            message=self.published.message,
            body_bytes=len(self.published.message.body),
            delivery_count=self.tries,
            published_at_ms=self.published_at_ms,
            ready_at_ms=self.ready_at_ms,
            expires_at_ms=self.expires_at_ms,
            lease_deadline_ms=self.lease_ends_at_ms,
            exchange=self.published.exchange,
            routing_key=self.published.routing_key,
            group=self.published.group,
            deaths=self.deaths,
        )
        if not with_body:
            shown.message.ClearField("body")
        return shown


class Queue:
    """What it holds, and what it remembers."""

    def __init__(self, namespace: str, name: str, settings: queues_pb2.QueueSettings, now_ms: int) -> None:
        self.namespace = namespace
        """As the client named it that declared it."""
        self.name = name
        self.settings = settings
        self.declared = copy.deepcopy(settings)
        """What it was declared with, whatever updates have made of it."""
        self.created_at_ms = now_ms
        self.totals = queues_pb2.QueueTotals()
        self.messages: dict[int, Message] = {}
        self.bytes = 0
        self.endings: dict[int, inventory_pb2.RevisionOutcome] = {}
        """How messages ended, by their sequences."""
        self.ids: dict[str, list[int]] = defaultdict(list)
        """The sequences of all messages that it holds or held, by their own ids."""
        self.known: dict[str, tuple[Message, int]] = {}
        """Messages by their `dedupe_id`, and until when that counts; 0: for as long as they are here."""
        self.turns: dict[str, Message] = {}
        """The message of each ordering group that goes before the others."""
        self.consumers: deque[Consumer] = deque()
        # Heaps: the ready messages of each group, and the first of each group. What is out of date goes when it is on top.
        self._ready: dict[str, list[Place]] = defaultdict(list)
        self._firsts: list[Place] = []

    def handle(self, sequence: int) -> message_pb2.Handle:
        """Of a message that it holds, or held."""
        return message_pb2.Handle(namespace=self.namespace, queue=self.name, sequence=sequence)

    def next_ready(self) -> Message | None:
        """The message that is to be delivered next."""
        if self.settings.paused:
            return None
        while self._firsts:
            message = self._ready_at(self._firsts[0])
            if message and message is self._first_of(message.published.group):
                return message
            heappop(self._firsts)
        return None

    def changed(self, message: Message) -> None:
        """It has another state, or is gone."""
        group = message.published.group
        if self._ready_at(place := message.place()):
            heappush(self._ready[group], place)
        if first := self._first_of(group):
            heappush(self._firsts, first.place())

    def _first_of(self, group: str) -> Message | None:
        if turn := self.turns.get(group):
            return turn if turn.state == READY else None
        ready = self._ready[group]
        while ready:
            if message := self._ready_at(ready[0]):
                return message
            heappop(ready)
        return None

    def _ready_at(self, place: Place) -> Message | None:
        message = self.messages.get(place[-1])
        return message if message and message.state == READY and message.place() == place else None

    def give_up_turn(self, message: Message) -> None:
        """Others of its ordering group may go before it."""
        if self.turns.get(message.published.group) is message:
            del self.turns[message.published.group]

    def find_known(self, dedupe_id: str, now_ms: int) -> Message | None:
        """The message that another one with this id would be a duplicate of."""
        message, until_ms = self.known.get(dedupe_id, (None, 0))
        if message and (now_ms < until_ms if until_ms else message.sequence in self.messages):
            return message
        return None

    def counts(self) -> messages_pb2.QueueCounts:
        """By state."""
        states = [message.state for message in self.messages.values()]
        return messages_pb2.QueueCounts(
            scheduled=states.count(SCHEDULED),
            ready=states.count(READY),
            leased=states.count(LEASED),
            bytes=self.bytes,
        )


def size_of(published: messages_pb2.PublishMessage) -> int:
    """What counts for `bytes_max`."""
    headers = published.message.headers.items()
    return len(published.message.body) + sum(len(name.encode()) + len(value.encode()) for name, value in headers)
