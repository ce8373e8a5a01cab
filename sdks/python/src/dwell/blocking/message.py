"""Delivered messages and the methods that acknowledge, retry or reject them."""

from __future__ import annotations

from types import TracebackType

from typing_extensions import Self

from dwell import aio
from dwell.blocking.loop import LOOP, blocking
from dwell.dispositions import Reject, Retry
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

    ack = blocking(aio.Message.ack)
    nack = blocking(aio.Message.nack)
    reject = blocking(aio.Message.reject)
    requeue = blocking(aio.Message.requeue)
    reply = blocking(aio.Message.reply)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        LOOP.call_soon(self._inner.auto_settle, error)
        return error is not None and isinstance(error, Reject | Retry)
