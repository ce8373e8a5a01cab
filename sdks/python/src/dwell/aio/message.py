"""A message that this program has, and how it ends."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from types import TracebackType
from typing import Protocol

from typing_extensions import Self, Unpack

from dwell.errors import InvalidArgument, NotFound, OutcomeUnknown
from dwell.outcomes import published
from dwell.outgoing import Body, MessageOptions, outgoing
from dwell.received import Received
from dwell.times import Duration, milliseconds
from dwell.v1 import message_pb2
from dwell.verdicts import Reject, Retry
from dwell.wire.session import Session
from dwell.wire.settlement import ACK, GIVE_BACK, Lease, Settlement, Told, lease_of

_log = logging.getLogger("dwell")


class Settler(Protocol):
    """Where a message came from: a consumer's stream, or a single call."""

    def settle(self, lease: Lease, settlement: Settlement, told: Told) -> None:
        """Does not wait: `told` hears how it went."""

    def settled_elsewhere(self, lease: Lease) -> None:
        """A transaction has acknowledged it."""

    def dropped(self, lease: Lease) -> None:
        """The program has lost the message without settling it. Called from any thread."""


class Message(Received):
    """It is yours until you acknowledge it or give it back.

    `async with message:` acknowledges it at the end of the block, and returns it if the block raises. The settlement is sent
    then, and not waited for: the consumer, or the client, sees to it before it closes.
    """

    __slots__ = ("_session", "_settler", "settled")

    def __init__(self, session: Session, delivery: message_pb2.Delivery, settler: Settler) -> None:
        super().__init__(delivery)
        self._session = session
        self._settler = settler
        self.settled = False
        """It was acknowledged, returned or rejected here."""

    async def ack(self) -> None:
        """It is done: it will not be delivered again. Errors: `LeaseLost`, `OutcomeUnknown`."""
        await self._settle(ACK)

    async def nack(self, *, delay: Duration | None = None) -> None:
        """Returns it to its queue, to be tried again after `delay`, or else after the queue's backoff. Errors: as `ack`."""
        await self._settle(Settlement(delay_ms=None if delay is None else milliseconds(delay)))

    async def reject(self, reason: str = "") -> None:
        """It is not to be tried again: it goes to the dead letters, with a reason of at most 255 bytes. Errors: as `ack`."""
        await self._settle(rejection(reason))

    async def give_back(self) -> None:
        """Returns it untried: at once, to its old place, and that does not count as an attempt. Errors: as `ack`."""
        await self._settle(GIVE_BACK)

    async def reply(self, body: Body, **options: Unpack[MessageOptions]) -> None:
        """Answers who sent it with `Queue.call`. Errors: `InvalidArgument` if nobody waits for an answer; `NotFound` if he
        has gone."""
        if not self.reply_to:
            raise InvalidArgument("the message asks for no reply: it has no `reply_to`")
        options.setdefault("correlation_id", self.correlation_id)
        published(await self._session.publisher.publish(outgoing("", self.reply_to, body, **options)))

    async def _settle(self, settlement: Settlement) -> None:
        self.settled = True
        answer: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

        def told(error: Exception | None) -> None:
            # Who gives up waiting has done the work even so.
            if not answer.cancelled():
                answer.set_result(error)

        self._settler.settle(lease_of(self._delivery), settlement, told)
        if error := await answer:
            raise error

    @property
    def lease(self) -> message_pb2.Lease:
        """The right to settle it, as the API has it."""
        return message_pb2.Lease(sequence=self.sequence, token=self._delivery.token)

    def settled_elsewhere(self) -> None:
        """A transaction has acknowledged it."""
        self.settled = True
        self._settler.settled_elsewhere(lease_of(self._delivery))

    def conclude(self, error: BaseException | None, backoff: Callable[[int], Duration] | None = None) -> None:
        """Settles it by how the work on it ended, without waiting, unless that has been done. `backoff` says how long to
        wait after so many attempts, where the queue does not."""
        if self.settled:
            return
        self.settled = True
        settlement = ACK if error is None else _verdict(error, self.attempt, backoff)
        self._settler.settle(lease_of(self._delivery), settlement, self._concluded)

    def _concluded(self, error: Exception | None) -> None:
        # If the queue is gone, so is the message.
        if error and not isinstance(error, NotFound):
            # After a failover that is likely to be its own doing.
            level = logging.INFO if isinstance(error, OutcomeUnknown) else logging.WARNING
            _log.log(level, "message %d of %s may be delivered again: %s", self.sequence, self.queue, error)

    def __del__(self) -> None:
        if not self.settled:
            self._settler.dropped(lease_of(self._delivery))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        self.conclude(error)
        return error is not None and isinstance(error, Reject | Retry)


def _verdict(error: BaseException, attempt: int, backoff: Callable[[int], Duration] | None) -> Settlement:
    match error:
        case Reject():
            return rejection(error.reason)
        case Retry():
            return Settlement(delay_ms=error.delay_ms)
        case Exception():
            return Settlement(delay_ms=milliseconds(backoff(attempt)) if backoff else None)
        case _:
            # The program ends, or the task: the message is not to blame.
            return GIVE_BACK


def rejection(reason: str) -> Settlement:
    """The server takes 255 bytes of it."""
    return Settlement(reject=True, reason=reason.encode()[:255].decode(errors="ignore"))
