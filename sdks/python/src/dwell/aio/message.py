"""Delivered messages and the methods that acknowledge, requeue or reject them."""

import asyncio
import logging
from types import TracebackType
from typing import Protocol, Self, Unpack

from dwell.bodies import Body
from dwell.dispositions import Disposition, Reject, Retry, Snooze
from dwell.errors import InvalidArgument, NotFound, OutcomeUnknown
from dwell.outcomes import published
from dwell.outgoing import MessageOptions, outgoing
from dwell.received import Received
from dwell.times import Duration, retry_delay, seconds
from dwell.v1 import message_pb2
from dwell.wire.failure_report import with_report
from dwell.wire.leased import LeasedDelivery
from dwell.wire.session import Session
from dwell.wire.settlement import ACK, REQUEUE, Completion, Lease, Settlement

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

    __slots__ = ("_leased", "_session", "_settler", "_worker", "settled")

    def __init__(self, session: Session, leased: LeasedDelivery, settler: Settler) -> None:
        super().__init__(leased.delivery)
        self._leased = leased
        self._session = session
        self._settler = settler
        self._worker = ""
        self.settled = False
        """True once this client has acknowledged, requeued or rejected the message."""

    @property
    def cancelled(self) -> bool:
        """True if the consumer has lost its lease, so the handler should stop. Settling then raises an error.

        Always False for a message from `Queue.receive`, because only consumers and workers are notified.
        """
        return self._leased.cancel_reason is not None

    @property
    def cancel_reason(self) -> str | None:
        """The reason that the message is `cancelled`, or None if it is not.

        It is "recalled", "rescheduled" or "expired" after a call with `revoke`, "timed_out" after the queue's
        `work_timeout`, and "lost" if the session expired, the consumer ended or the queue was deleted.
        """
        return self._leased.cancel_reason

    async def wait_cancelled(self, timeout: Duration | None = None) -> bool:
        """Waits until the message is `cancelled` and returns True, or returns False after `timeout`."""
        return await self._leased.wait_cancelled(None if timeout is None else seconds(timeout, "timeout"))

    async def ack(self) -> None:
        """Acknowledges the message, so that it is not delivered again.

        Raises `LeaseLost` if the message is no longer leased, and `OutcomeUnknown` if the response was lost.
        """
        await self._settle(ACK)

    async def nack(self, *, delay: Duration | None = None, error: str | BaseException = "") -> None:
        """Requeues the message, to be retried after `delay`. If `delay` is omitted, the queue's backoff applies.

        The message's history records `error` and the worker's name. An exception is recorded with its causes, up to
        1,024 bytes in total, and its stack trace, up to 8,192 bytes.

        Raises the same errors as `ack`.
        """
        delay_ms = None if delay is None else retry_delay(delay, "delay")
        await self._settle(with_report(Settlement(delay_ms=delay_ms), error, self._worker))

    async def snooze(self, after: Duration) -> None:
        """Requeues the message, to be delivered again `after` a delay (1 ms to 10 years), without using an attempt.

        Raises the same errors as `ack`.
        """
        await self._settle(Settlement(delay_ms=retry_delay(after, "after", positive=True), skip_attempt_count=True))

    async def reject(self, error: str | BaseException = "") -> None:
        """Fails the message for good; see `QueueSettings.failed`. `error` is recorded as by `nack`.

        Raises the same errors as `ack`.
        """
        await self._settle(with_report(Settlement(reject=True), error, self._worker))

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
        message = outgoing("", self.reply_to, body, **options)
        published(await self._session.publisher.publish(message))

    async def _settle(self, settlement: Settlement) -> None:
        self.settled = True
        answer: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

        def completion(error: Exception | None) -> None:
            # Cancelling the calling task cancels `answer`, but the ack or nack still completes.
            if not answer.cancelled():
                answer.set_result(error)

        self._settler.settle(self._leased.lease, settlement, completion)
        if error := await answer:
            raise error

    @property
    def lease(self) -> message_pb2.Lease:
        """The message's lease in protobuf form."""
        return message_pb2.Lease(sequence=self.sequence, token=self._delivery.token)

    def mark_settled(self) -> None:
        """Records that a transaction has acknowledged the message."""
        self.settled = True
        self._settler.mark_settled(self._leased.lease)

    def auto_settle(self, error: BaseException | None, *, backoff: bool = False) -> None:
        """Acks, nacks or rejects the message in the background, depending on the handler's outcome.

        Does nothing if the message is already settled.

        With `backoff`, an ordinary exception is retried after the same delay as `Retry()`.
        """
        if self.settled:
            return
        self.settled = True
        settlement = ACK if error is None else _settlement_for(error, self._worker, backoff)
        self._settler.settle(self._leased.lease, settlement, self._on_auto_settled)

    def _on_auto_settled(self, error: Exception | None) -> None:
        if self.cancel_reason in ("recalled", "rescheduled", "expired"):
            _log.info("%s was %s during processing", log_name(self), self.cancel_reason)
        elif self.cancel_reason == "timed_out":
            _log.warning("%s exceeded the queue's `work_timeout`", log_name(self))
        # Do not warn about redelivery after `NotFound`, because the message was deleted along with its queue.
        elif error and not isinstance(error, NotFound):
            # Log an unknown outcome at a lower level, because it usually means that the request succeeded just before a
            # failover.
            level = logging.INFO if isinstance(error, OutcomeUnknown) else logging.WARNING
            _log.log(level, "%s may be redelivered: %s", log_name(self), error)

    def __del__(self) -> None:
        if not self.settled:
            self._settler.dropped(self._leased.lease)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        self.auto_settle(error)
        return isinstance(error, Disposition)


def log_name(message: Received) -> str:
    """Returns the words that identify a message in a log line."""
    with_id = f" (ID {message.id!r})" if message.id else ""
    return f"message {message.sequence}{with_id} in queue {message.queue}"


def _settlement_for(error: BaseException, worker: str, backoff: bool) -> Settlement:
    match error:
        case Reject():
            return with_report(Settlement(reject=True), error, worker)
        case Snooze():
            return Settlement(delay_ms=error.delay_ms, skip_attempt_count=True)
        case Retry():
            settlement = Settlement(delay_ms=error.delay_ms, default_backoff=error.delay_ms is None)
            return with_report(settlement, error, worker)
        case Exception():
            return with_report(Settlement(default_backoff=backoff), error, worker)
        case _:
            # The program is exiting or the task was cancelled. Neither case should count as a failed delivery attempt.
            # Work that the handler passed to a thread may still be running.
            return REQUEUE._replace(abandoned=1)
