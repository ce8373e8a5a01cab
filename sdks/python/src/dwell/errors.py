"""Exception types and the conversion of gRPC statuses to exceptions."""

from __future__ import annotations

import re

import grpc

from dwell.v1 import messages_pb2


class DwellError(Exception):
    """The base class of all errors in this package."""


class NotFound(DwellError):
    """The queue, exchange, schedule or message does not exist."""


class InvalidArgument(DwellError, ValueError):
    """An argument is invalid or out of range."""


class AlreadyExists(DwellError):
    """The queue, exchange or schedule already exists with different settings."""


class FailedPrecondition(DwellError):
    """A precondition of the request is not met."""


class ResourceExhausted(DwellError):
    """A cluster limit was reached. If the condition may be temporary, the client retries before raising this error."""


class Unauthenticated(DwellError):
    """The cluster requires authentication, and the credentials are missing or invalid."""


class PermissionDenied(DwellError):
    """The user does not have permission to perform the operation."""


class Unroutable(DwellError):
    """The message was not stored because it matched no queue."""


class QueueFull(DwellError):
    """A destination queue is full, so the message was not stored in any queue."""

    def __init__(self, queue: str) -> None:
        super().__init__(f"queue {queue} is full; the message was not stored")
        self.queue = queue


class LeaseLost(DwellError):
    """The request had no effect, because the lease expired or the message was already acked, nacked or rejected."""


class Displaced(DwellError):
    """The consumer was replaced by another consumer with the same ID."""


class Unavailable(DwellError):
    """No node could serve the request before the timeout. The request had no effect."""


class OutcomeUnknown(DwellError):
    """The response was lost or ambiguous, so the request may or may not have taken effect."""


class NoReply(DwellError, TimeoutError):
    """No reply to `Queue.call` arrived before the timeout."""


class ServerError(DwellError):
    """A server error that has no more specific type."""


_BY_CODE: dict[int, type[DwellError]] = {
    grpc.StatusCode.NOT_FOUND.value[0]: NotFound,
    grpc.StatusCode.INVALID_ARGUMENT.value[0]: InvalidArgument,
    grpc.StatusCode.OUT_OF_RANGE.value[0]: InvalidArgument,
    grpc.StatusCode.ALREADY_EXISTS.value[0]: AlreadyExists,
    grpc.StatusCode.FAILED_PRECONDITION.value[0]: FailedPrecondition,
    grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]: ResourceExhausted,
    grpc.StatusCode.UNAUTHENTICATED.value[0]: Unauthenticated,
    grpc.StatusCode.PERMISSION_DENIED.value[0]: PermissionDenied,
}

_TRANSIENT = {
    code.value[0]
    for code in (
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.UNKNOWN,
    )
}

_TRANSPORT_ERRORS = ("Stream removed", "Internal error from Core", 'Failed "execute_batch"')
"""The error messages that grpcio reports for a broken connection.

The text must be checked because these errors have the same status code (INTERNAL) as server errors.
"""

_FIELD_PATH = re.compile(r"`(?:[\w\[\]]+\.)*(\w+)`")
"""The protobuf field path at the start of a validation error, such as `messages[0].timing.due_at_ms`."""

_PARAMETERS = {
    "anchor_ms": "anchor",
    "attempts_max": "attempts_max",
    "credit": "prefetch",
    "due_at_ms": "due_at",
    "due_before_ms": "due_before",
    "due_from_ms": "due_from",
    "end_at_ms": "end",
    "expires_at_ms": "expires_at",
    "max_wait_ms": "max_wait",
    "message_id": "id",
    "next_max": "count",
    "on_conflict": "on_conflict",
    "start_at_ms": "start",
    "time_zone": "zone",
} | {
    name: name
    for name in ("body", "content_type", "correlation_id", "dedupe_id", "group", "headers", "priority", "reply_to")
}
"""Maps protobuf field names in the server's validation errors to the corresponding Python parameter names."""

RESOURCE_EXHAUSTED: int = grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]
ABORTED: int = grpc.StatusCode.ABORTED.value[0]


def status_code(error: grpc.aio.AioRpcError) -> int:
    """Returns the numeric gRPC status code of a failed call."""
    return int(error.code().value[0])


def is_transient(code: int, text: str) -> bool:
    """Returns whether a status indicates a node or network failure rather than a problem with the request."""
    return code in _TRANSIENT or "RST_STREAM" in text or text.startswith(_TRANSPORT_ERRORS)


def is_too_large(text: str) -> bool:
    """Returns whether an error means that a message exceeded grpcio's size limit (reported as RESOURCE_EXHAUSTED)."""
    return "message larger than max" in text


def from_status(code: int, text: str) -> DwellError:
    """Converts the status of a failed call to an exception."""
    if is_too_large(text):
        return InvalidArgument(text)
    if code == grpc.StatusCode.UNIMPLEMENTED.value[0] and text in ("", "unknown method"):
        return ServerError("the server does not support this call; upgrade all nodes")
    kind = _BY_CODE.get(code, ServerError)
    if kind is InvalidArgument and (path := _FIELD_PATH.match(text)) and path[1] in _PARAMETERS:
        text = f"`{_PARAMETERS[path[1]]}`{text[path.end() :]}"
    return kind(text)


def from_failure(failure: messages_pb2.Failure) -> DwellError:
    """Converts a failure reported within an open stream to an exception."""
    return from_status(failure.code, failure.message)
