"""The error, stack trace and worker name that accompany a failed attempt."""

import os
import socket
import traceback
from collections.abc import Iterator
from itertools import islice

from dwell.dispositions import Reject, Retry
from dwell.wire.settlement import Settlement

_ERROR_BYTES_MAX = 1024
_STACK_TRACE_BYTES_MAX = 8192
_WORKER_BYTES_MAX = 255
_CAUSES_MAX = 16
"""The limit on the length of a chain of causes, which can be circular."""
_OMISSION = "\n[...]\n"


def with_report(settlement: Settlement, error: object, worker: str) -> Settlement:
    """Adds a text or an exception to a nack or reject, within the API's limits. An empty `worker` means `host:pid`."""
    text = "; caused by ".join(filter(None, map(_describe, islice(_chain(error), _CAUSES_MAX))))
    if not text and isinstance(error, Retry):
        text = str(error)
    return settlement._replace(
        error=_truncate(text, _ERROR_BYTES_MAX),
        stack_trace=_stack_trace(error),
        worker=worker_name(worker),
    )


def worker_name(name: str) -> str:
    """Returns `name` within the API's limit, or `host:pid` if it is empty."""
    return _truncate(name or f"{socket.gethostname()}:{os.getpid()}", _WORKER_BYTES_MAX)


def _chain(error: object) -> Iterator[object]:
    """Yields an error and its causes, as a traceback would show them, but outermost first."""
    while error is not None:
        yield error
        if not isinstance(error, BaseException):
            return
        error = error.__cause__ if error.__suppress_context__ else error.__context__


def _describe(error: object) -> str:
    if isinstance(error, Reject | Retry):
        return error.error
    try:
        text = str(error)
    except Exception:  # A faulty `__str__` must not leave the message leased.
        text = ""
    if not isinstance(error, BaseException):
        return text
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


def _stack_trace(error: object) -> str:
    if not isinstance(error, BaseException) or error.__traceback__ is None:
        return ""
    try:
        trace = _encode("".join(traceback.format_exception(error)))
    except Exception:  # Formatting reads attributes of the exception, which can run the application's code.
        return ""
    if len(trace) > _STACK_TRACE_BYTES_MAX:
        # Keep both ends: the root cause comes first, and the frame that raised comes last.
        half = (_STACK_TRACE_BYTES_MAX - len(_OMISSION)) // 2
        trace = trace[:half] + _OMISSION.encode() + trace[-half:]
    return trace.decode(errors="ignore")


def _truncate(text: str, bytes_max: int) -> str:
    return _encode(text)[:bytes_max].decode(errors="ignore")


def _encode(text: str) -> bytes:
    # File names in error messages can contain lone surrogates, which are not valid UTF-8.
    return text.encode(errors="backslashreplace")
