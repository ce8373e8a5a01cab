"""Transactions, which acknowledge and publish messages atomically."""

from types import TracebackType
from typing import Self

from dwell import aio
from dwell.blocking.loop import LOOP, thread_safe
from dwell.blocking.message import Message
from dwell.outcomes import Published


class Transaction:
    """A set of operations that commits atomically when its `with` block exits, unless the block raises.

    The commit raises `FailedPrecondition` if a lease was lost or a message is unroutable, `NotFound` if a destination
    does not exist, and `ResourceExhausted` if a queue is full. In these cases, the transaction has no effect. The
    commit raises `OutcomeUnknown` if no response arrives.

    A transaction can be used only once. Calling `ack` or `publish` outside its block raises `FailedPrecondition`.
    """

    def __init__(self, inner: aio.Transaction) -> None:
        self._inner = inner

    @property
    def published(self) -> list[Published]:
        """The stored messages, in the order of the `publish` calls. Available after the commit."""
        return self._inner.published

    def ack(self, message: Message) -> None:
        """Acknowledges `message` on commit. A transaction can acknowledge up to 10000 messages across 100 queues."""
        self._inner.ack(message._inner)

    publish = thread_safe(aio.Transaction.publish)

    def __enter__(self) -> Self:
        self._inner._begin()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        LOOP.run(self._inner.__aexit__(kind, error, traceback))
