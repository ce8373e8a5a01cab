"""Delivered messages and the methods that acknowledge, requeue or reject them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from types import TracebackType
from typing import Protocol

from typing_extensions import Self, Unpack

from dwell.dispositions import Reject, Retry
from dwell.errors import InvalidArgument, NotFound, OutcomeUnknown
from dwell.outcomes import published
from dwell.outgoing import Body, MessageOptions, outgoing
from dwell.received import Received
from dwell.times import Duration, milliseconds
from dwell.v1 import message_pb2
from dwell.wire.session import Session
from dwell.wire.settlement import ACK, REQUEUE, Completion, Lease, Settlement, lease_of

_log = logging.getLogger("dwell")


class Settler(Protocol):
    """An interface for settling messages, either over a consumer's stream or with unary calls."""

    def settle(self, lease: Lease, settlement: Settlement, completion: Completion) -> None:
        """Sends an ack, nack or reject in the background, and later calls `completion` with the result."""

    def mark_settled(self, lease: Lease) -> None:
        """Records that a transaction has acknowledged the message."""

    def dropped(self, lease: Lease) -> None:
        """Handles a message that was garbage collected without being settled. Thread-safe."""


class Message(Received):
    """A delivered message, which is leased to this client until it is acknowledged, requeued or rejected.

    `async with message:` acknowledges the message when the block ends, or returns it to the queue if the block raises.
    The ack or nack is sent in the background. Closing the consumer or client waits for that request to complete.
    """

    __slots__ = ("_session", "_settler", "settled")

    def __init__(self, session: Session, delivery: message_pb2.Delivery, settler: Settler) -> None:
        super().__init__(delivery)
        self._session = session
        self._settler = settler
        self.settled = False
        """True once this client has acknowledged, requeued or rejected the message."""

    async def ack(self) -> None:
        """Acknowledges the message, so that it is not delivered again.

        Raises `LeaseLost` if the message is no longer leased, and `OutcomeUnknown` if the response was lost.
        """
        await self._settle(ACK)

    async def nack(self, *, delay: Duration | None = None) -> None:
        """Requeues the message, to be retried after `delay`. If `delay` is omitted, the queue's backoff applies.

        Raises the same errors as `ack`.
        """
        await self._settle(Settlement(delay_ms=None if delay is None else milliseconds(delay, "delay")))

    async def reject(self, reason: str = "") -> None:
        """Dead-letters the message without retrying it. `reason` is truncated to 255 bytes.

        Raises the same errors as `ack`.
        """
        await self._settle(rejection(reason))

    async def requeue(self) -> None:
        """Requeues the message immediately at its original position, without counting a delivery attempt.

        Raises the same errors as `ack`.
        """
        await self._settle(REQUEUE)

    async def reply(self, body: Body, **options: Unpack[MessageOptions]) -> None:
        """Replies to a request sent with `Queue.call`.

        Raises `InvalidArgument` if the message has no `reply_to`, and `NotFound` if the reply queue no longer exists.
        """
        if not self.reply_to:
            raise InvalidArgument("cannot reply to a message that has no `reply_to`")
        options.setdefault("correlation_id", self.correlation_id)
        published(await self._session.publisher.publish(outgoing("", self.reply_to, body, **options)))

    async def _settle(self, settlement: Settlement) -> None:
        self.settled = True
        answer: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

        def completion(error: Exception | None) -> None:
            # Cancelling the calling task cancels `answer`, but the ack or nack still completes.
            if not answer.cancelled():
                answer.set_result(error)

        self._settler.settle(lease_of(self._delivery), settlement, completion)
        if error := await answer:
            raise error

    @property
    def lease(self) -> message_pb2.Lease:
        """The message's lease in protobuf form."""
        return message_pb2.Lease(sequence=self.sequence, token=self._delivery.token)

    def mark_settled(self) -> None:
        """Records that a transaction has acknowledged the message."""
        self.settled = True
        self._settler.mark_settled(lease_of(self._delivery))

    def auto_settle(self, error: BaseException | None, backoff: Callable[[int], Duration] | None = None) -> None:
        """Acks, nacks or rejects the message in the background, depending on the handler's outcome.

        Does nothing if the message is already settled.

        `backoff` maps the attempt number to a retry delay. It is meant for queues with no backoff setting of their own.
        """
        if self.settled:
            return
        self.settled = True
        settlement = ACK if error is None else _settlement_for(error, self.attempt, backoff)
        self._settler.settle(lease_of(self._delivery), settlement, self._on_auto_settled)

    def _on_auto_settled(self, error: Exception | None) -> None:
        # Do not warn about redelivery after `NotFound`, because the message was deleted along with its queue.
        if error and not isinstance(error, NotFound):
            # Log an unknown outcome at a lower level, because it usually means that the request succeeded just before a
            # failover.
            level = logging.INFO if isinstance(error, OutcomeUnknown) else logging.WARNING
            _log.log(level, "message %d in queue %s may be redelivered: %s", self.sequence, self.queue, error)

    def __del__(self) -> None:
        if not self.settled:
            self._settler.dropped(lease_of(self._delivery))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        self.auto_settle(error)
        return error is not None and isinstance(error, Reject | Retry)


def _settlement_for(error: BaseException, attempt: int, backoff: Callable[[int], Duration] | None) -> Settlement:
    match error:
        case Reject():
            return rejection(error.reason)
        case Retry():
            return Settlement(delay_ms=error.delay_ms)
        case Exception():
            return Settlement(delay_ms=milliseconds(backoff(attempt), "backoff") if backoff else None)
        case _:
            # The program is exiting or the task was cancelled. Neither case should count as a failed delivery attempt.
            return REQUEUE


def rejection(reason: str) -> Settlement:
    """Returns a rejection with `reason` truncated to the server's limit of 255 bytes."""
    return Settlement(reject=True, reason=reason.encode()[:255].decode(errors="ignore"))
