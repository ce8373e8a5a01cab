"""The conversion of gRPC statuses and streamed failures to exceptions."""

from collections.abc import Callable

import grpc
from google.rpc import code_pb2, error_details_pb2, status_pb2

from dwell import errors
from dwell.enums import word
from dwell.v1 import errors_pb2

_BY_CODE: dict[int, type[errors.DwellError]] = {
    code_pb2.NOT_FOUND: errors.NotFound,
    code_pb2.INVALID_ARGUMENT: errors.InvalidArgument,
    code_pb2.OUT_OF_RANGE: errors.InvalidArgument,
    code_pb2.ALREADY_EXISTS: errors.AlreadyExists,
    code_pb2.FAILED_PRECONDITION: errors.FailedPrecondition,
    code_pb2.RESOURCE_EXHAUSTED: errors.ResourceExhausted,
    code_pb2.UNAUTHENTICATED: errors.Unauthenticated,
    code_pb2.PERMISSION_DENIED: errors.PermissionDenied,
} | dict.fromkeys(
    (code_pb2.UNAVAILABLE, code_pb2.CANCELLED, code_pb2.DEADLINE_EXCEEDED, code_pb2.UNKNOWN), errors.Unavailable
)

_PARAMETERS = {
    "credit": "prefetch",
    "every": "interval",
    "message_id": "id",
    "next_max": "count",
}
"""The parameters whose names differ from their protobuf fields by more than the `_ms` suffix."""


def from_status(status: grpc.RpcError) -> errors.DwellError:
    """Converts a failed call to an exception.

    `Unavailable` stands for any node or network failure. The caller must decide whether the call may have taken effect.
    """
    info, request = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
    details = dict(iter(status.trailing_metadata() or ())).get("grpc-status-details-bin", b"")
    for detail in status_pb2.Status.FromString(details).details:
        detail.Unpack(info if detail.Is(info.DESCRIPTOR) else request)
    code, text = status.code().value[0], status.details() or ""
    # A status without a reason comes from grpcio or a proxy. These two codes then mean that the stream was reset.
    if not info.reason and code in (code_pb2.INTERNAL, code_pb2.RESOURCE_EXHAUSTED):
        return errors.Unavailable(text)
    if info.reason in ("", "UNSUPPORTED") and code == code_pb2.UNIMPLEMENTED:
        text = "the server does not support this call; upgrade all nodes"
    violations = {one.field: one.description for one in request.field_violations}
    return _error(code, text, info.reason, dict(info.metadata), violations)


def from_failure(failure: errors_pb2.Failure) -> errors.DwellError:
    """Converts a failure reported within an open stream to an exception. See `from_status`."""
    reason = word(errors_pb2.ErrorReason, failure.reason).upper()
    violations = {one.field: one.description for one in failure.field_violations}
    return _error(failure.code, failure.message, reason, dict(failure.metadata), violations)


def _error(
    code: int, text: str, reason: str, metadata: dict[str, str], violations: dict[str, str]
) -> errors.DwellError:
    error = _BY_CODE.get(code, errors.ServerError)(text)
    error.reason, error.metadata, error.field_violations = reason, metadata, violations
    reword(error, parameter_name)
    return error


def reword(error: errors.DwellError, name: Callable[[str], str]) -> None:
    """Rewrites the text of an error about fields. `name` returns the caller's name for a protobuf field path."""
    match error.reason, error.metadata:
        case "QUEUE_CONFLICT", {"field": "declared_with" | "amqp"}:
            pass  # No version resolves these conflicts, and the server's text has the remedy.
        case "QUEUE_CONFLICT", {"queue": queue, "field": field, "current": old, "requested": new, "version": version}:
            error.args = (
                f"queue `{queue}` has `{name(field)}` {old}, but this declaration has {new}; "
                f"to change it, declare the queue with `{name('version')}` set to {int(version) + 1}",
            )
        case "SETTING_IMMUTABLE", {"field": field}:
            error.args = (f"`{name(field)}` cannot be changed after a queue is created; use a new queue",)
        case _ if error.field_violations:
            error.args = ("; ".join(f"`{name(path)}` {problem}" for path, problem in error.field_violations.items()),)


def parameter_name(path: str) -> str:
    """Returns the parameter for a field path, such as `delay` for `messages[0].timing.delay_ms`."""
    # Settings are nested as in protobuf, and all other parameters are flat.
    field = path.removeprefix("settings.") if path.startswith("settings.") else path.rpartition(".")[2]
    field = field.removesuffix("_ms")
    return _PARAMETERS.get(field, field)
