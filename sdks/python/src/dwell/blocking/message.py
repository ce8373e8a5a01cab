"""A message that this program has, and how it ends."""

from __future__ import annotations

from types import TracebackType

from typing_extensions import Self

from dwell import aio
from dwell.blocking.loop import LOOP, blocking
from dwell.received import Received
from dwell.verdicts import Reject, Retry


class Message(Received):
    """It is yours until you acknowledge it or give it back.

    `with message:` acknowledges it at the end of the block, and returns it if the block raises. The settlement is sent then,
    and not waited for: the consumer, or the client, sees to it before it closes.
    """

    __slots__ = ("_behind",)

    def __init__(self, behind: aio.Message) -> None:
        super().__init__(behind._delivery)
        self._behind = behind

    ack = blocking(aio.Message.ack)
    nack = blocking(aio.Message.nack)
    reject = blocking(aio.Message.reject)
    give_back = blocking(aio.Message.give_back)
    reply = blocking(aio.Message.reply)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        LOOP.tell(self._behind.conclude, error)
        return error is not None and isinstance(error, Reject | Retry)
