"""Exceptions that a handler can raise to reject, retry or snooze the current message."""

from dwell.times import Duration, retry_delay


class Disposition(Exception):
    """The base class of exceptions that settle the current message. A `with message:` block suppresses them."""


class _Failed(Disposition):
    def __init__(self, summary: object, error: object) -> None:
        super().__init__(summary)
        self.error = "" if isinstance(error, BaseException) else str(error)
        """The text to record. An exception that is given instead becomes the `__cause__`."""
        if isinstance(error, BaseException):
            self.__cause__ = error


class Reject(_Failed):
    """Raised by a handler to fail the current message without retrying.

    `error` is a text or an exception. It is recorded with its causes and stack trace; see `Message.nack`.
    """

    def __init__(self, error: object = "") -> None:
        super().__init__(error, error)


class Retry(_Failed):
    """Raised by a handler to retry the current message after a delay. The delivery counts as an attempt.

    The delay defaults to the queue's backoff. If the queue has none, it starts at one second and doubles up to a
    minute. `error` is recorded as for `Reject`, and defaults to the exception being handled, if any.

    The constructor raises `InvalidArgument` if `after` is not a valid duration.
    """

    def __init__(self, after: Duration | None = None, *, error: object = "") -> None:
        super().__init__(f"retry after {after}" if after is not None else "retry", error)
        self.delay_ms = None if after is None else retry_delay(after, "after")


class Snooze(Disposition):
    """Raised by a handler to have the current message delivered again after a delay, without using an attempt.

    The constructor raises `InvalidArgument` unless `after` is between 1 ms and 10 years.
    """

    def __init__(self, after: Duration) -> None:
        super().__init__(f"snooze for {after}")
        self.delay_ms = retry_delay(after, "after", positive=True)
