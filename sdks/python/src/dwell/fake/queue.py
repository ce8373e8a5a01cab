"""Queue, message and consumer state for the fake broker."""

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
RETAINED = message_pb2.MESSAGE_STATE_RETAINED

SortKey: TypeAlias = tuple[int, int, int]
"""The key that defines delivery order: negated priority, due time and sequence number."""


class RequestError(Exception):
    """An error status that a real server would return."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass(eq=False, slots=True)
class Consumer:
    """The server side of a consumer stream."""

    queue: Queue
    credit: int
    held: set[Message] = field(default_factory=set)
    answers: deque[Any] = field(default_factory=deque)
    """The responses that the client has not read yet. The last one may be an error."""


@dataclass(eq=False, slots=True)
class Message:
    """A stored message. Times are in Unix milliseconds, and 0 means never."""

    queue: Queue
    sequence: int
    published: messages_pb2.PublishMessage
    published_at_ms: int
    ready_at_ms: int
    ttl_ms: int
    expire_at_ms: int
    deaths: list[message_pb2.Death]
    """The dead-letter history, newest first."""
    first_death: message_pb2.Death | None
    state: message_pb2.MessageState = SCHEDULED
    expires_at_ms: int = 0
    attempts: int = 0
    requeued: int = 0
    token: int = 0
    lease_ends_at_ms: int = 0
    consumer: Consumer | None = None

    def set_ready_at(self, time_ms: int) -> None:
        """Sets the due time and recomputes the expiry, because the TTL starts at the due time."""
        self.ready_at_ms = time_ms
        times_ms = (time_ms + self.ttl_ms if self.ttl_ms else 0, self.expire_at_ms)
        self.expires_at_ms = min((time_ms for time_ms in times_ms if time_ms), default=0)

    def next_change_ms(self) -> int:
        """Returns the time of the message's next state change: becoming ready, expiring or losing its lease."""
        if self.state == RETAINED:
            return 0
        if self.state == LEASED:
            return self.lease_ends_at_ms
        if self.state == READY:
            return self.expires_at_ms
        return min(self.ready_at_ms, self.expires_at_ms or self.ready_at_ms)

    def place(self) -> SortKey:
        """Returns the message's sort key, which determines the delivery order."""
        return -self.published.message.priority, self.ready_at_ms, self.sequence

    def handle(self) -> message_pb2.Handle:
        """Returns the message's protobuf handle."""
        return self.queue.handle(self.sequence)

    def to_proto(self, with_body: bool) -> inventory_pb2.StoredMessage:
        """Converts the message to the form returned by `browse` and `get`."""
        proto = inventory_pb2.StoredMessage(
            handle=self.handle(),
            state=self.state,
            message=self.published.message,
            body_bytes=len(self.published.message.body),
            delivery_count=self.attempts,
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
            proto.message.ClearField("body")
        return proto


class Queue:
    """A queue's messages, settings and history."""

    def __init__(self, namespace: str, name: str, settings: queues_pb2.QueueSettings, now_ms: int) -> None:
        self.namespace = namespace
        """The namespace of the client that declared the queue."""
        self.name = name
        self.settings = settings
        self.declared = copy.deepcopy(settings)
        """The original settings, before any updates."""
        self.created_at_ms = now_ms
        self.totals = queues_pb2.QueueTotals()
        self.messages: dict[int, Message] = {}
        self.retained: dict[int, message_pb2.Death] = {}
        """The pending history entry of each retained dead letter, keyed by sequence number."""
        self.bytes = 0
        self.final_outcomes: dict[int, inventory_pb2.MutationOutcome] = {}
        """The removal reason for each message that is no longer in the queue, keyed by sequence number."""
        self.ids: dict[str, list[int]] = defaultdict(list)
        """The sequence numbers of all current and past messages, by message ID."""
        self.known: dict[str, tuple[Message, int]] = {}
        """The original message and the deduplication deadline for each `dedupe_id`.

        A deadline of 0 means that duplicates are detected until the original message is removed.
        """
        self.group_heads: dict[str, Message] = {}
        """The in-progress message of each ordering group, which blocks delivery of the group's other messages."""
        self.consumers: deque[Consumer] = deque()
        # `_ready` holds one heap of ready messages per ordering group. `_firsts` is a heap that contains the first
        # message from each group. Stale entries are removed when they reach the top of a heap.
        self._ready: dict[str, list[SortKey]] = defaultdict(list)
        self._firsts: list[SortKey] = []

    def handle(self, sequence: int) -> message_pb2.Handle:
        """Returns the handle for a sequence number in this queue."""
        return message_pb2.Handle(namespace=self.namespace, queue=self.name, sequence=sequence)

    def next_ready(self) -> Message | None:
        """Returns the next message to deliver, if any."""
        if self.settings.paused:
            return None
        while self._firsts:
            message = self._ready_at(self._firsts[0])
            if message and message is self._first_of(message.published.group):
                return message
            heappop(self._firsts)
        return None

    def changed(self, message: Message) -> None:
        """Updates the heaps of ready messages after a message changes state or is removed."""
        group = message.published.group
        if self._ready_at(place := message.place()):
            heappush(self._ready[group], place)
        if first := self._first_of(group):
            heappush(self._firsts, first.place())

    def _first_of(self, group: str) -> Message | None:
        if group_head := self.group_heads.get(group):
            return group_head if group_head.state == READY else None
        ready = self._ready[group]
        while ready:
            if message := self._ready_at(ready[0]):
                return message
            heappop(ready)
        return None

    def _ready_at(self, place: SortKey) -> Message | None:
        message = self.messages.get(place[-1])
        return message if message and message.state == READY and message.place() == place else None

    def release_group(self, message: Message) -> None:
        """Unblocks the ordering group of `message` if the group is waiting for that message."""
        if self.group_heads.get(message.published.group) is message:
            del self.group_heads[message.published.group]

    def find_duplicate(self, dedupe_id: str, now_ms: int) -> Message | None:
        """Returns the message that was published with `dedupe_id`, unless its deduplication window has expired."""
        message, until_ms = self.known.get(dedupe_id, (None, 0))
        if message and (now_ms < until_ms if until_ms else message.sequence in self.messages):
            return message
        return None

    def counts(self) -> messages_pb2.QueueCounts:
        """Returns the number of messages in each state and their total size."""
        states = [message.state for message in self.messages.values()]
        return messages_pb2.QueueCounts(
            scheduled=states.count(SCHEDULED),
            ready=states.count(READY),
            leased=states.count(LEASED),
            retained=states.count(RETAINED),
            bytes=self.bytes,
        )


def size_of(published: messages_pb2.PublishMessage) -> int:
    """Returns the size of the body and headers, which counts toward `bytes_max`."""
    headers = published.message.headers.items()
    return len(published.message.body) + sum(len(name.encode()) + len(value.encode()) for name, value in headers)
