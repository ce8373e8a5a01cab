"""Retryable failures and the errors that they become at a call's deadline."""

import grpc.aio

from dwell.errors import DwellError, OutcomeUnknown, PermissionDenied, Unauthenticated, Unavailable


class Failure(Exception):
    """Raised when an attempt fails with a retryable error."""

    def __init__(self, reason: str, *, sent: bool, hint_s: float = 0.0, exhausted: DwellError | None = None) -> None:
        super().__init__(reason)
        self.sent = sent
        """True if the request may have taken effect."""
        self.hint_s = hint_s
        """The retry delay requested by the server."""
        self.exhausted = exhausted
        """The server's error, if the cluster reached a resource limit."""


def deadline_error(failure: Failure, sent: bool, tried_s: float) -> DwellError:
    """Returns the error for a call that has reached its deadline."""
    if failure.exhausted and not sent:
        return failure.exhausted
    if sent:
        return OutcomeUnknown(f"no response within {tried_s:.1f} s; the call may have taken effect: {failure}")
    return Unavailable(f"no node could serve the call within {tried_s:.1f} s: {failure}")


def failed_retry(error: DwellError) -> DwellError:
    """Returns the error to report for a publish or mutation whose retry has failed with `error`.

    Some errors leave the sequence number unused. An earlier attempt may then have taken effect, or may still do so.
    """
    if isinstance(error, Unauthenticated | PermissionDenied) or error.reason in ("UPGRADE_REQUIRED", "UNKNOWN_FIELD"):
        return OutcomeUnknown(f"{error}; an earlier attempt may have taken effect")
    return error


def describe(address: str, error: grpc.aio.AioRpcError) -> str:
    """Formats the error of a call to `address`."""
    return f"{address}: {error.code().name}: {error.details()}"
