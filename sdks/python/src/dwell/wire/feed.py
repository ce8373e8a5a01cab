"""The stream behind a consumer, which is opened again when it breaks, with all that the consumer holds."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import uuid
from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any

import grpc
import grpc.aio

from dwell.errors import ABORTED, Displaced, FailedPrecondition, LeaseLost, Unavailable, code_of
from dwell.forks import leave_alone
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.cluster import Cluster, Failure, Pauses, gave_up
from dwell.wire.connections import Connection
from dwell.wire.methods import CONSUME
from dwell.wire.open_settlements import OpenSettlement, OpenSettlements
from dwell.wire.settlement import GIVE_BACK, Lease, Settlement, Told, lease_of

_log = logging.getLogger("dwell")

_SILENCE_MAX_S = 3.0
"""Servers say something each second: one that does not is frozen, or cut off."""
_BUSY_S = 0.5
_ATTACH_S = 5.0
_STRAY_ATTACH_S = 10.0
"""For so long an attempt to attach that had no answer may still arrive, and displace the one that came after it."""
_DROPPED = Settlement(delay_ms=1000)
"""A program that drops one message will drop it again: not at once."""


class Feed:
    """Holds at most `prefetch` messages. Its task ends when it is closed, or with an error that `next` raises."""

    def __init__(
        self,
        cluster: Cluster,
        queue: str,
        prefetch: int,
        session_timeout_ms: int,
        ended: Callable[[Feed], None],
    ) -> None:
        self.queue = queue
        self._cluster = cluster
        self._prefetch = prefetch
        self._session_timeout_ms = session_timeout_ms
        self._consumer_id = uuid.uuid4().hex
        self._waiting: deque[message_pb2.Delivery] = deque()
        # The token of each message that is here and not settled, waiting or taken.
        self._held: dict[int, int] = {}
        self._begun = 0
        self._open_settlements = OpenSettlements(self._forget)
        self._arrived = asyncio.Event()
        # One for each thread that waits. No lock: the handler of a signal may stop the consumer at any moment.
        self._bells: set[SimpleQueue[None]] = set()
        self._to_send = asyncio.Event()
        self._attached = asyncio.Event()
        self._stopping = False
        self._stop_said = False
        self._closing = False
        self._stray_until = 0.0
        self._error: Exception | None = None
        self._heard_at = 0.0
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(lambda _: ended(self))

    async def attached(self) -> None:
        """Returns when the server knows the consumer. Errors: what keeps it from that."""
        await self._attached.wait()
        if self._error:
            raise self._error

    async def next(self, timeout_s: float | None = None) -> message_pb2.Delivery | None:
        """The next message; None if there is none in time, or after `stop` or `close`. Errors: what ended the consumer."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while (delivery := self.next_now()) is None:
            if self._error:
                raise self._error
            if self.is_over:
                return None
            self._arrived.clear()
            # Only the waiting is given up: no message is lost by it.
            try:
                await asyncio.wait_for(self._arrived.wait(), None if deadline is None else deadline - time.monotonic())
            except asyncio.TimeoutError:
                return self.next_now()
        return delivery

    @property
    def is_over(self) -> bool:
        """Nothing more comes."""
        return self._stopping or self._error is not None or self._task.done()

    def wait_here(self, timeout_s: float) -> None:
        """For other threads than the loop's: until a message is here, or nothing more comes."""
        bell: SimpleQueue[None] = SimpleQueue()
        self._bells.add(bell)
        try:
            if timeout_s > 0 and not (self._waiting or self.is_over):
                with contextlib.suppress(Empty):
                    bell.get(timeout=timeout_s)
        finally:
            self._bells.discard(bell)

    def _wake(self) -> None:
        self._arrived.set()
        for bell in self._bells.copy():
            bell.put(None)

    def next_now(self) -> message_pb2.Delivery | None:
        """The next message, if one is here. Any thread may ask."""
        while self._waiting:
            try:
                delivery = self._waiting.popleft()
            except IndexError:  # Another thread was faster.
                break
            # What is not held any more is nobody's.
            if self._held.get(delivery.handle.sequence) == delivery.token:
                self._begun = max(self._begun, delivery.token)
                return delivery
        return None

    def settle(self, lease: Lease, settlement: Settlement, told: Told) -> None:
        """See `Settler`."""
        sequence, token = lease
        if self._held.get(sequence) != token or self._task.done():
            told(self._error or LeaseLost(f"message {sequence} is not held any more"))
        else:
            self._open_settlements.add(OpenSettlement(lease, settlement, told))
            self._to_send.set()

    def settle_unheard(self, lease: Lease, settlement: Settlement) -> None:
        """The same for those who can do nothing if the lease is lost."""
        self.settle(lease, settlement, lambda _: None)

    def settled_elsewhere(self, lease: Lease) -> None:
        """A transaction has acknowledged it."""
        self._forget(lease)

    def dropped(self, lease: Lease) -> None:
        """The program has lost a message without settling it. It would wait for ever, and in the end no other would come."""
        sequence, token = lease
        if self._held.get(sequence) == token and not self._closing:
            _log.warning(
                "message %d of %s was neither acknowledged nor returned: it is tried again. Work on it within "
                "`with message:`, or call one of its methods",
                sequence,
                self.queue,
            )
            self.settle_unheard(lease, _DROPPED)

    def stop(self) -> None:
        """Nothing more comes. What nobody has taken goes back at once, and that is no try."""
        self._stopping = True
        while delivery := self.next_now():
            self._give_back(delivery)
        self._wake()
        self._to_send.set()

    async def close(self) -> None:
        """Finishes the settlements that are under way, and gives back all else that the consumer holds."""
        self.stop()
        self._closing = True
        self._to_send.set()
        if self._error:
            return
        try:
            await asyncio.wait([self._task], timeout=self._cluster.timeout_s)
        finally:
            self._task.cancel()

    def abandon(self) -> None:
        """Does the same, and nobody waits for it."""
        self.stop()
        self._closing = True

    def forked(self) -> None:
        """In the new process: the messages are the parent's, and so are those who wait for them."""
        self._error = FailedPrecondition(f"this consumer of {self.queue} stays with the process that has forked")
        self._held.clear()
        self._bells.clear()
        leave_alone(self._arrived, self._to_send, self._attached)
        self._arrived, self._to_send, self._attached = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._attached.set()

    def _give_back(self, delivery: message_pb2.Delivery) -> None:
        self.settle_unheard(lease_of(delivery), GIVE_BACK)

    def _forget(self, lease: Lease) -> None:
        sequence, token = lease
        if self._held.get(sequence) == token:
            del self._held[sequence]

    async def _run(self) -> None:
        try:
            await self._stay_attached()
            self._open_settlements.fail(LeaseLost("the consumer is closed, and has given back what it held"))
        except Exception as error:
            self._error = error
            self._open_settlements.fail(error)
        except asyncio.CancelledError:
            self._open_settlements.fail(Unavailable("the consumer was ended before it had an answer"))
            raise
        finally:
            self._stopping = True
            self._attached.set()
            self._wake()

    async def _stay_attached(self) -> None:
        pauses, silent_since = Pauses(), time.monotonic()
        while True:
            heard_before = self._heard_at
            try:
                if await self._serve():
                    return
                reason = Failure("the server ended the stream", sent=True)
            except Failure as failure:
                reason = failure
            if self._heard_at != heard_before:
                pauses.reset()
                silent_since = self._heard_at
            self._open_settlements.stream_broke()
            if self._closing and not self._open_settlements:
                # Its leases go back by themselves when its session is over.
                return
            pause_s, now = pauses.next_s(reason.hint_s), time.monotonic()
            if now + pause_s >= silent_since + self._cluster.timeout_s:
                raise gave_up(reason, False, now - silent_since)
            _log.debug("the consumer of %s attaches again: %s", self.queue, reason)
            await asyncio.sleep(pause_s)

    async def _serve(self) -> bool:
        """One stream, to its end. True if the consumer is closed. Errors: `Failure`, for another attempt."""
        connection = await self._cluster.connection()
        call = connection.stream(CONSUME)
        watch = asyncio.create_task(self._watch(call))
        writer = None
        try:
            first = self._attach()
            connection.name_namespace(first.attach)
            # If there is nobody to write to, reading says why.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(first)
            attached = False
            while (response := await call.read()) is not grpc.aio.EOF:
                self._heard_at = time.monotonic()
                match response.WhichOneof("response"):
                    case "deliveries":
                        self._take(response.deliveries.deliveries)
                    case "settled":
                        if reason := self._open_settlements.settled(response.settled):
                            raise Failure(f"{connection.address}: {reason}", sent=True)
                        if self._closing:
                            self._to_send.set()
                    case "attached":
                        self._lost(response.attached.lost)
                        attached = True
                        self._attached.set()
                        writer = asyncio.create_task(self._write(call))
                    case "ended":
                        if not response.ended.HasField("failure"):
                            return True
                        # The stream ends with it at once, and says whether it may pass.
            return attached and self._closing
        except grpc.aio.AioRpcError as error:
            raise self._broken(connection, error) from None
        except asyncio.CancelledError:
            if not watch.done():
                raise
            self._cluster.directory.failed(connection.address)
            self._stray_until = time.monotonic() + _STRAY_ATTACH_S
            raise Failure(f"{connection.address} is silent", sent=True) from None
        finally:
            watch.cancel()
            if writer:
                writer.cancel()
            call.cancel()

    def _broken(self, connection: Connection, error: grpc.aio.AioRpcError) -> Exception:
        if code_of(error) == ABORTED:
            if time.monotonic() < self._stray_until:
                return Failure("an earlier attempt of this consumer came late", sent=True)
            return Displaced(error.details() or "")
        failure = self._cluster.failed(connection, error, waits_for_room=True)
        if isinstance(failure, Failure) and failure.sent:
            self._stray_until = time.monotonic() + _STRAY_ATTACH_S
        return failure

    async def _watch(self, call: Any) -> None:
        """Ends a call that is silent for too long."""
        heard_at, limit_s = time.monotonic(), _ATTACH_S
        while (left_s := heard_at + limit_s - time.monotonic()) > 0:
            awake_at = time.monotonic() + left_s
            await asyncio.sleep(left_s)
            if time.monotonic() > awake_at + _BUSY_S:
                # It was this program that heard nothing: what came meanwhile is still to be read.
                heard_at = time.monotonic()
            if self._heard_at > heard_at:
                heard_at, limit_s = self._heard_at, _SILENCE_MAX_S
        call.cancel()

    def _attach(self) -> messages_pb2.ConsumeRequest:
        holding = [message_pb2.Lease(sequence=sequence, token=token) for sequence, token in self._held.items()]
        attach = messages_pb2.Attach(
            queue=self.queue,
            consumer_id=self._consumer_id,
            credit=self._prefetch,
            session_timeout_ms=self._session_timeout_ms,
            holding=holding,
        )
        self._stop_said = False
        return messages_pb2.ConsumeRequest(attach=attach, begun=self._begun)

    async def _write(self, call: Any) -> None:
        """Sends what there is to say. When the stream breaks, its reader finds that out."""
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                self._to_send.clear()
                if self._stopping and not self._stop_said:
                    self._stop_said = True
                    no_more = messages_pb2.SetCredit(credit=1, no_more=True)
                    await call.write(messages_pb2.ConsumeRequest(credit=no_more, begun=self._begun))
                for request in self._open_settlements.requests():
                    request.begun = self._begun
                    await call.write(request)
                if self._closing and not self._open_settlements:
                    await call.write(messages_pb2.ConsumeRequest(close=messages_pb2.CloseConsumer()))
                    return
                await self._to_send.wait()

    def _take(self, deliveries: Any) -> None:
        for delivery in deliveries:
            sequence = delivery.handle.sequence
            token = self._held.get(sequence)
            if token == delivery.token:
                continue
            # If there was another token, that lease has ended.
            self._held[sequence] = delivery.token
            if self._stopping:
                # It was on its way already.
                self._give_back(delivery)
            else:
                self._waiting.append(delivery)
        self._wake()

    def _lost(self, leases: Any) -> None:
        for lease in leases:
            self._forget((lease.sequence, lease.token))
        self._open_settlements.lost(leases)
