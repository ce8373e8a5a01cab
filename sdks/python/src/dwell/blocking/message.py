"""Delivered messages and the methods that acknowledge, retry or reject them."""

from types import TracebackType
from typing import Self

from dwell import aio
from dwell.blocking.loop import LOOP, blocking
from dwell.dispositions import Disposition
from dwell.received import Received


class Message(Received):
    """A message that is leased to this client until it is acknowledged, returned to the queue or rejected.

    `with message:` acknowledges the message when the block exits, or returns it to the queue if the block raises. The
    request is sent in the background. Closing the consumer or client waits for the request to complete.
    """

    __slots__ = ("_inner",)

    def __init__(self, inner: aio.Message) -> None:
        super().__init__(inner._delivery)
        self._inner = inner

    @property
    def cancelled(self) -> bool:
        """True if the consumer has lost its lease, so the handler should stop. See `dwell.aio.Message.cancelled`."""
        return self._inner.cancelled

    @property
    def cancel_reason(self) -> str | None:
        """The reason that the message is `cancelled`, or None. See `dwell.aio.Message.cancel_reason`."""
        return self._inner.cancel_reason

    wait_cancelled = blocking(aio.Message.wait_cancelled)
    ack = blocking(aio.Message.ack)
    nack = blocking(aio.Message.nack)
    snooze = blocking(aio.Message.snooze)
    reject = blocking(aio.Message.reject)
    requeue = blocking(aio.Message.requeue)
    reply = blocking(aio.Message.reply)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        LOOP.call_soon(self._inner.auto_settle, error)
        return isinstance(error, Disposition)
