"""Exceptions that a handler can raise to reject or retry the current message."""

from __future__ import annotations

from dwell.times import Duration, milliseconds


class Reject(Exception):
    """Raised by a handler to dead-letter the current message without retrying. `reason` is truncated to 255 bytes."""

    def __init__(self, reason: object = "") -> None:
        super().__init__(reason)
        self.reason = str(reason)
        """The reason as a string. The constructor accepts any object, such as an exception."""


class Retry(Exception):
    """Raised by a handler to retry the current message after a delay. The delay defaults to the queue's backoff.

    The delivery counts as an attempt. The constructor raises `InvalidArgument` if `after` is not a valid duration.
    """

    def __init__(self, after: Duration | None = None) -> None:
        super().__init__(f"retry after {after}" if after is not None else "retry")
        self.delay_ms = None if after is None else milliseconds(after, "after")
