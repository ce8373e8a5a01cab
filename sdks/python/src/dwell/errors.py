"""Exception types."""

from collections.abc import Mapping


class DwellError(Exception):
    """The base class of all errors in this package. The text can change, so test the type or `reason` instead."""

    reason: str = ""
    """The reason code, such as "QUEUE_NOT_FOUND" (see docs/reference/errors.md). Empty if the server gave none."""
    metadata: Mapping[str, str] = {}
    """The values that belong to `reason`, such as the name of the queue."""
    field_violations: Mapping[str, str] = {}
    """The problem with each invalid field, by its path in the protobuf request."""


class NotFound(DwellError):
    """The queue, exchange, schedule, calendar or message does not exist."""


class InvalidArgument(DwellError, ValueError):
    """An argument is invalid or out of range."""


class AlreadyExists(DwellError):
    """The queue, exchange, schedule or calendar already exists with different settings."""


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

    reason = "UNROUTABLE"


class QueueFull(DwellError):
    """A destination queue is full, so the message was not stored in any queue."""

    reason = "QUEUE_FULL"

    def __init__(self, queue: str, explanation: str = "") -> None:
        super().__init__(explanation or f"queue {queue} is full; the message was not stored")
        self.queue = queue


class LeaseLost(DwellError):
    """The request had no effect, because the lease expired or the message was already acked, nacked or rejected."""

    reason = "LEASE_LOST"


class Displaced(DwellError):
    """The consumer was replaced by another consumer with the same ID."""

    reason = "CONSUMER_DISPLACED"


class Unavailable(DwellError):
    """No node could serve the request before the timeout. The request had no effect."""


class OutcomeUnknown(DwellError):
    """The response was lost or ambiguous, so the request may or may not have taken effect."""


class NoReply(DwellError, TimeoutError):
    """No reply to `Queue.call` arrived before the timeout."""


class UnknownKind(DwellError):
    """A `Router` has no handler for the job's kind. The job is retried, because a newer worker may know the kind."""


class ServerError(DwellError):
    """A server error that has no more specific type."""
