"""Consume, work, publish: all of it, or nothing."""

from __future__ import annotations

from types import TracebackType

from typing_extensions import Self

from dwell import aio
from dwell.blocking.loop import LOOP, here
from dwell.blocking.message import Message
from dwell.outcomes import Published


class Transaction:
    """What is said in its `with` block is done at the end of it, in one step, unless the block raises.

    Errors at the end, with nothing done: `FailedPrecondition` if a message is not held any more, or no queue wants one;
    `NotFound`; `ResourceExhausted` if a queue is full. `OutcomeUnknown`, if no answer came.
    """

    def __init__(self, behind: aio.Transaction) -> None:
        self._behind = behind

    @property
    def published(self) -> list[Published]:
        """Afterwards: what was stored, in the order of `publish`."""
        return self._behind.published

    def ack(self, message: Message) -> None:
        """To be acknowledged: up to 10000 messages of 100 queues."""
        self._behind.ack(message._behind)

    publish = here(aio.Transaction.publish)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        LOOP.run(self._behind.__aexit__(kind, error, traceback))
