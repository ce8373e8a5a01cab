"""Read-only message types shared by the blocking and asyncio clients."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any, overload

from dwell.bodies import decode
from dwell.enums import word
from dwell.errors import FailedPrecondition
from dwell.options import DEFAULT_NAMESPACE
from dwell.times import from_epoch_milliseconds, optional_time
from dwell.v1 import inventory_pb2, message_pb2

KIND_HEADER = "kind"


@dataclass(frozen=True, slots=True)
class Handle:
    """The permanent, unique identifier of a stored message."""

    queue: str
    sequence: int
    namespace: str = DEFAULT_NAMESPACE


def handle_from_proto(handle: message_pb2.Handle) -> Handle:
    """Converts a protobuf handle to a `Handle`."""
    return Handle(handle.queue, handle.sequence, handle.namespace or DEFAULT_NAMESPACE)


@dataclass(frozen=True, slots=True)
class Death:
    """An entry in a message's dead-letter history. There is one entry for each combination of queue and reason."""

    queue: str
    reason: str
    """One of "expired", "rejected", "exhausted" or "overflow"."""
    error: str
    """The error of the rejection or of the last attempt."""
    stack_trace: str
    """The stack trace of `error`, or empty if there is none."""
    worker: str
    """The name of the worker that reported the failure, or empty if there is none."""
    count: int
    first_at: datetime
    last_at: datetime


class Content:
    """The body and properties of a message."""

    __slots__ = ("_content",)

    def __init__(self, content: message_pb2.Message) -> None:
        self._content = content

    @property
    def body(self) -> bytes:
        """The payload as it was published."""
        return self._content.body

    def text(self) -> str:
        """Decodes the body as UTF-8. Raises `UnicodeDecodeError` if it is invalid."""
        return self.body.decode()

    @overload
    def json(self) -> Any: ...

    @overload
    def json[Value](self, as_type: type[Value]) -> Value: ...

    def json(self, as_type: Any = Any) -> Any:
        """Parses the body as JSON, into a value of `as_type` if given, such as a dataclass or `list[datetime]`.

        Fields that a dataclass does not declare are ignored. Raises `ValueError` if the JSON is invalid or does not match
        the type.
        """
        return decode(self.body, as_type)

    @property
    def kind(self) -> str:
        """The kind of job, from the header `kind`, or empty if unset."""
        return self._content.headers.get(KIND_HEADER, "")

    @property
    def headers(self) -> dict[str, str]:
        """The application's headers, plus any added by dead-lettering."""
        return dict(self._content.headers)

    @property
    def id(self) -> str:
        """The application-defined message ID, or empty if unset."""
        return self._content.message_id

    @property
    def priority(self) -> int:
        """The priority, from 0 to 255."""
        return self._content.priority

    @property
    def content_type(self) -> str:
        """The MIME type of the body, or empty if unknown."""
        return self._content.content_type

    @property
    def correlation_id(self) -> str:
        """The ID that matches a reply to its request, or empty if unset."""
        return self._content.correlation_id

    @property
    def reply_to(self) -> str:
        """The queue to send a reply to, or empty if unset."""
        return self._content.reply_to


class Received(Content):
    """A message delivered to this client. No other consumer receives it while it is leased."""

    __slots__ = ("_delivery",)

    def __init__(self, delivery: message_pb2.Delivery) -> None:
        super().__init__(delivery.message)
        self._delivery = delivery

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.sequence} of {self.queue}, attempt {self.attempt}>"

    @property
    def handle(self) -> Handle:
        """The handle that uniquely identifies the message."""
        return handle_from_proto(self._delivery.handle)

    @property
    def queue(self) -> str:
        """The name of the queue that delivered the message."""
        return self._delivery.handle.queue

    @property
    def sequence(self) -> int:
        """The sequence number, which increases in order of arrival."""
        return self._delivery.handle.sequence

    @property
    def attempt(self) -> int:
        """The number of this delivery attempt, starting at 1."""
        return self._delivery.attempt

    @property
    def published_at(self) -> datetime:
        """The time at which the message was stored, in UTC."""
        return from_epoch_milliseconds(self._delivery.published_at_ms)

    @property
    def due_at(self) -> datetime:
        """The time at which the message was due, in UTC."""
        return from_epoch_milliseconds(self._delivery.due_at_ms)

    @property
    def exchange(self) -> str:
        """The exchange that the message was published to, or empty if it was published directly to a queue."""
        return self._delivery.exchange

    @property
    def routing_key(self) -> str:
        """The routing key that the message was published with."""
        return self._delivery.routing_key

    @property
    def group(self) -> str:
        """The ordering group, or empty if unset."""
        return self._delivery.group

    @property
    def deaths(self) -> list[Death]:
        """The dead-letter history, newest first."""
        return [_death(death) for death in self._delivery.deaths]


class StoredMessage(Content):
    """A view of a message that is still in its queue, returned by `browse`, `get` and `search`."""

    __slots__ = ("_has_body", "_stored")

    def __init__(self, stored: inventory_pb2.StoredMessage, *, has_body: bool = True) -> None:
        super().__init__(stored.message)
        self._stored = stored
        self._has_body = has_body

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._stored.handle.sequence} of {self._stored.handle.queue}, {self.state}>"

    @property
    def body(self) -> bytes:
        """The payload as it was published. Raises `FailedPrecondition` if it was not fetched in full."""
        if not self._has_body:
            raise FailedPrecondition(
                "the message body was not fetched; call `get`, or `browse` with `with_bodies=True`"
            )
        return self._content.body

    @property
    def body_preview(self) -> bytes:
        """The first 256 bytes of the payload, which is all that `search` fetches. Empty if none were fetched."""
        return self._content.body[:256]

    @property
    def handle(self) -> Handle:
        """The handle that uniquely identifies the message."""
        return handle_from_proto(self._stored.handle)

    @property
    def state(self) -> str:
        """One of "scheduled", "ready", "leased", "retained" or "failed"."""
        return word(message_pb2.MessageState, self._stored.state)

    @property
    def body_bytes(self) -> int:
        """The size of the body in bytes, even if the body was not fetched."""
        return self._stored.body_bytes

    @property
    def attempt(self) -> int:
        """The number of the current or latest delivery attempt, starting at 1, or 0 if there has been none."""
        return self._stored.attempt

    @property
    def published_at(self) -> datetime:
        """The time at which the message was stored, in UTC."""
        return from_epoch_milliseconds(self._stored.published_at_ms)

    @property
    def due_at(self) -> datetime:
        """The time at which the message is or was due, in UTC."""
        return from_epoch_milliseconds(self._stored.due_at_ms)

    @property
    def expires_at(self) -> datetime | None:
        """The expiry time in UTC, or None if the message never expires."""
        return optional_time(self._stored.expires_at_ms)

    @property
    def group(self) -> str:
        """The ordering group, or empty if unset."""
        return self._stored.group

    @property
    def deaths(self) -> list[Death]:
        """The dead-letter history, newest first."""
        return [_death(death) for death in self._stored.deaths]

    @property
    def last_error(self) -> str:
        """The first 256 bytes of the last failure's error, or empty if there is none."""
        return self._stored.last_failure.error

    @property
    def error_group(self) -> str:
        """An ID shared by failures that differ only in numbers or IDs, or empty if the message has not failed."""
        return self._stored.last_failure.error_group


def _death(death: message_pb2.Death) -> Death:
    return Death(
        queue=death.queue,
        reason=word(message_pb2.DeathReason, death.reason),
        error=death.error,
        stack_trace=death.stack_trace,
        worker=death.worker,
        count=death.count,
        first_at=from_epoch_milliseconds(death.first_at_ms),
        last_at=from_epoch_milliseconds(death.last_at_ms),
    )
