"""Messages on their way out, as both faces of the client show them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from dwell.options import DEFAULT_NAMESPACE
from dwell.times import from_epoch_milliseconds, optional_time
from dwell.v1 import inventory_pb2, message_pb2
from dwell.words import word


@dataclass(frozen=True, slots=True)
class Handle:
    """Names one stored message for ever."""

    queue: str
    sequence: int
    namespace: str = DEFAULT_NAMESPACE


def handle_of(handle: message_pb2.Handle) -> Handle:
    """From the answer of a server."""
    return Handle(handle.queue, handle.sequence, handle.namespace or DEFAULT_NAMESPACE)


@dataclass(frozen=True, slots=True)
class Death:
    """How a message became a dead letter in one queue, for one reason."""

    queue: str
    reason: str
    """"expired", "rejected", "delivery_limit" or "overflow"."""
    explanation: str
    """What the consumer said that rejected it last."""
    count: int
    first_at: datetime
    last_at: datetime


class Content:
    """What a message carries."""

    __slots__ = ("_content",)

    def __init__(self, content: message_pb2.Message) -> None:
        self._content = content

    @property
    def body(self) -> bytes:
        """The payload as it was published."""
        return self._content.body

    def text(self) -> str:
        """The body as UTF-8. Errors: `UnicodeDecodeError`."""
        return self._content.body.decode()

    def json(self) -> Any:
        """What the body's JSON means. Errors: `json.JSONDecodeError`."""
        return json.loads(self._content.body)

    @property
    def headers(self) -> dict[str, str]:
        """The application's, and those that tell of the deaths of a dead letter."""
        return dict(self._content.headers)

    @property
    def id(self) -> str:
        """The application's own; empty: none."""
        return self._content.message_id

    @property
    def priority(self) -> int:
        """0 to 255."""
        return self._content.priority

    @property
    def content_type(self) -> str:
        """MIME type of the body; empty: unknown."""
        return self._content.content_type

    @property
    def correlation_id(self) -> str:
        """Ties a reply to its request; empty: none."""
        return self._content.correlation_id

    @property
    def reply_to(self) -> str:
        """The queue that a reply should go to; empty: none."""
        return self._content.reply_to


class Received(Content):
    """A message that this program has: nobody else gets it meanwhile."""

    __slots__ = ("_delivery",)

    def __init__(self, delivery: message_pb2.Delivery) -> None:
        super().__init__(delivery.message)
        self._delivery = delivery

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.sequence} of {self.queue}, attempt {self.attempt}>"

    @property
    def handle(self) -> Handle:
        """Names the message."""
        return handle_of(self._delivery.handle)

    @property
    def queue(self) -> str:
        """The name of the queue that it came from."""
        return self._delivery.handle.queue

    @property
    def sequence(self) -> int:
        """Its place in the order of arrival."""
        return self._delivery.handle.sequence

    @property
    def attempt(self) -> int:
        """1 when it is tried for the first time."""
        return self._delivery.delivery_count + 1

    @property
    def published_at(self) -> datetime:
        """When it was stored, in UTC."""
        return from_epoch_milliseconds(self._delivery.published_at_ms)

    @property
    def due_at(self) -> datetime:
        """When it was to be ready, in UTC."""
        return from_epoch_milliseconds(self._delivery.ready_at_ms)

    @property
    def exchange(self) -> str:
        """The exchange that it was published to; empty: straight to its queue."""
        return self._delivery.exchange

    @property
    def key(self) -> str:
        """The routing key that it was published with."""
        return self._delivery.routing_key

    @property
    def group(self) -> str:
        """Its ordering group; empty: none."""
        return self._delivery.group

    @property
    def deaths(self) -> list[Death]:
        """How it came to be a dead letter, the newest first."""
        return [_death(death) for death in self._delivery.deaths]


class Standing(Content):
    """A message where it stands, looked at without taking it."""

    __slots__ = ("_stored",)

    def __init__(self, stored: inventory_pb2.StoredMessage) -> None:
        super().__init__(stored.message)
        self._stored = stored

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._stored.handle.sequence} of {self._stored.handle.queue}, {self.state}>"

    @property
    def handle(self) -> Handle:
        """Names the message."""
        return handle_of(self._stored.handle)

    @property
    def state(self) -> str:
        """ "scheduled", "ready" or "leased"."""
        return word(message_pb2.MessageState, self._stored.state)

    @property
    def body_bytes(self) -> int:
        """The size of the body, also of one that was not asked for."""
        return self._stored.body_bytes

    @property
    def attempts(self) -> int:
        """How often it was tried and came back."""
        return self._stored.delivery_count

    @property
    def published_at(self) -> datetime:
        """When it was stored, in UTC."""
        return from_epoch_milliseconds(self._stored.published_at_ms)

    @property
    def due_at(self) -> datetime:
        """When it becomes, or became, ready, in UTC."""
        return from_epoch_milliseconds(self._stored.ready_at_ms)

    @property
    def expires_at(self) -> datetime | None:
        """In UTC; None: never."""
        return optional_time(self._stored.expires_at_ms)

    @property
    def group(self) -> str:
        """Its ordering group; empty: none."""
        return self._stored.group

    @property
    def deaths(self) -> list[Death]:
        """How it came to be a dead letter, the newest first."""
        return [_death(death) for death in self._stored.deaths]


def _death(death: message_pb2.Death) -> Death:
    return Death(
        queue=death.queue,
        reason=word(message_pb2.DeathReason, death.reason),
        explanation=death.explanation,
        count=death.count,
        first_at=from_epoch_milliseconds(death.first_at_ms),
        last_at=from_epoch_milliseconds(death.last_at_ms),
    )
