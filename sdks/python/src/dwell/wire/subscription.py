"""A consumer stream that reconnects automatically without losing its message leases."""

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

from dwell.errors import ABORTED, Displaced, FailedPrecondition, LeaseLost, Unavailable, status_code
from dwell.forks import leak
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.cluster import Cluster, Failure, RetryBackoff, deadline_error
from dwell.wire.connections import Connection
from dwell.wire.methods import CONSUME
from dwell.wire.pending_settlements import PendingSettlement, PendingSettlements
from dwell.wire.settlement import REQUEUE, Completion, Lease, Settlement, lease_of

_log = logging.getLogger("dwell")

_HEARTBEAT_TIMEOUT_S = 3.0
"""How long a node can be silent before the client considers it unresponsive or unreachable.

Servers send a heartbeat every second.
"""
_BUSY_S = 0.5
_ATTACH_S = 5.0
_STRAY_ATTACH_S = 10.0
"""The assumed maximum network delay for an attach request that received no response.

If such a request reaches the server late, it displaces the consumer's newer stream.
"""
_DROPPED = Settlement(delay_ms=1000)
"""The nack that is sent when a message is garbage collected before it is acked, nacked or rejected.

The delay prevents a tight redelivery loop, because the application will probably drop the message again.
"""


class Subscription:
    """A consumer stream that holds up to `prefetch` messages.

    A background task runs until the subscription is closed or fails. After a failure, `next` raises the error.
    """

    def __init__(
        self,
        cluster: Cluster,
        queue: str,
        prefetch: int,
        session_timeout_ms: int,
        ended: Callable[[Subscription], None],
    ) -> None:
        self.queue = queue
        self._cluster = cluster
        self._prefetch = prefetch
        self._session_timeout_ms = session_timeout_ms
        self._consumer_id = uuid.uuid4().hex
        self._waiting: deque[message_pb2.Delivery] = deque()
        # Maps the sequence number of each leased message to its delivery token. Includes prefetched messages.
        self._held: dict[int, int] = {}
        self._started = 0
        self._pending_settlements = PendingSettlements(self._forget)
        self._arrived = asyncio.Event()
        # Each thread that is waiting for a message has its own wakeup queue. Using a lock instead could cause a
        # deadlock, because a signal handler may stop the consumer at any time.
        self._waiters: set[SimpleQueue[None]] = set()
        self._to_send = asyncio.Event()
        self._attached = asyncio.Event()
        self._stopping = False
        self._stop_sent = False
        self._closing = False
        self._stray_until = 0.0
        self._error: Exception | None = None
        self._last_response_at = 0.0
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(lambda _: ended(self))

    async def attached(self) -> None:
        """Waits until the server has registered the consumer. Raises the error if attaching fails."""
        await self._attached.wait()
        if self._error:
            raise self._error

    async def next(self, timeout_s: float | None = None) -> message_pb2.Delivery | None:
        """Returns the next message, or None on timeout or after `stop` or `close`.

        Raises the consumer's error if it has failed.
        """
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while (delivery := self.next_nowait()) is None:
            if self._error:
                raise self._error
            if self.is_finished:
                return None
            self._arrived.clear()
            # A timeout cancels only the wait, so no message is lost.
            try:
                await asyncio.wait_for(self._arrived.wait(), None if deadline is None else deadline - time.monotonic())
            except asyncio.TimeoutError:
                return self.next_nowait()
        return delivery

    @property
    def is_finished(self) -> bool:
        """True if no more messages will be delivered."""
        return self._stopping or self._error is not None or self._task.done()

    def wait_blocking(self, timeout_s: float) -> None:
        """Blocks until a message arrives, the consumer finishes or the timeout expires.

        Must not be called on the event loop thread.
        """
        waiter: SimpleQueue[None] = SimpleQueue()
        self._waiters.add(waiter)
        try:
            if timeout_s > 0 and not (self._waiting or self.is_finished):
                with contextlib.suppress(Empty):
                    waiter.get(timeout=timeout_s)
        finally:
            self._waiters.discard(waiter)

    def _wake(self) -> None:
        self._arrived.set()
        for waiter in self._waiters.copy():
            waiter.put(None)

    def next_nowait(self) -> message_pb2.Delivery | None:
        """Returns the next prefetched message, or None if there is none. Thread-safe."""
        while self._waiting:
            try:
                delivery = self._waiting.popleft()
            except IndexError:  # Another thread took the last message.
                break
            # Skip messages whose lease has been lost.
            if self._held.get(delivery.handle.sequence) == delivery.token:
                self._started = max(self._started, delivery.token)
                return delivery
        return None

    def settle(self, lease: Lease, settlement: Settlement, completion: Completion) -> None:
        """Queues an ack, nack or reject to be sent on the stream, and calls `completion` with the result."""
        sequence, token = lease
        if self._held.get(sequence) != token or self._task.done():
            completion(self._error or LeaseLost(f"message {sequence} is no longer leased"))
        else:
            self._pending_settlements.add(PendingSettlement(lease, settlement, completion))
            self._to_send.set()

    def settle_nowait(self, lease: Lease, settlement: Settlement) -> None:
        """Sends an ack, nack or reject in the background and ignores the result."""
        self.settle(lease, settlement, lambda _: None)

    def mark_settled(self, lease: Lease) -> None:
        """Records that a transaction has acknowledged the message."""
        self._forget(lease)

    def dropped(self, lease: Lease) -> None:
        """Requeues a message that was garbage collected before it was acked, nacked or rejected.

        Otherwise, the message would occupy a prefetch slot forever, and the consumer would eventually stall.
        """
        sequence, token = lease
        if self._held.get(sequence) == token and not self._closing:
            _log.warning(
                "message %d in queue %s was neither acknowledged nor returned, and will be retried; process it in a "
                "`with message:` block, or call `ack`, `nack`, `reject` or `requeue`",
                sequence,
                self.queue,
            )
            self.settle_nowait(lease, _DROPPED)

    def stop(self) -> None:
        """Stops deliveries and immediately requeues prefetched messages without counting a delivery attempt."""
        self._stopping = True
        while delivery := self.next_nowait():
            self._requeue(delivery)
        self._wake()
        self._to_send.set()

    async def close(self) -> None:
        """Waits for pending acks, nacks and rejects, requeues all remaining messages, and closes the stream."""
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
        """Starts closing the stream without waiting."""
        self.stop()
        self._closing = True

    def reset_after_fork(self) -> None:
        """Invalidates the consumer in a forked child. The messages and waiting threads belong to the parent process."""
        self._error = FailedPrecondition(
            f"this consumer of queue {self.queue} belongs to the parent process; create a new one after forking"
        )
        self._held.clear()
        self._waiters.clear()
        leak(self._arrived, self._to_send, self._attached)
        self._arrived, self._to_send, self._attached = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._attached.set()

    def _requeue(self, delivery: message_pb2.Delivery) -> None:
        self.settle_nowait(lease_of(delivery), REQUEUE)

    def _forget(self, lease: Lease) -> None:
        sequence, token = lease
        if self._held.get(sequence) == token:
            del self._held[sequence]

    async def _run(self) -> None:
        try:
            await self._stay_attached()
            self._pending_settlements.fail(LeaseLost("the consumer is closed and its messages have been requeued"))
        except Exception as error:
            self._error = error
            self._pending_settlements.fail(error)
        except asyncio.CancelledError:
            self._pending_settlements.fail(Unavailable("the consumer was cancelled before the response arrived"))
            raise
        finally:
            self._stopping = True
            self._attached.set()
            self._wake()

    async def _stay_attached(self) -> None:
        backoff, silent_since = RetryBackoff(), time.monotonic()
        while True:
            received_before = self._last_response_at
            try:
                if await self._serve():
                    return
                reason = Failure("the server ended the stream", sent=True)
            except Failure as failure:
                reason = failure
            if self._last_response_at != received_before:
                backoff.reset()
                silent_since = self._last_response_at
            self._pending_settlements.on_disconnect()
            if self._closing and not self._pending_settlements:
                # The server releases the remaining leases when the session times out.
                return
            pause_s, now = backoff.next_s(reason.hint_s), time.monotonic()
            if now + pause_s >= silent_since + self._cluster.timeout_s:
                raise deadline_error(reason, False, now - silent_since)
            _log.debug("reconnecting the consumer of queue %s: %s", self.queue, reason)
            await asyncio.sleep(pause_s)

    async def _serve(self) -> bool:
        """Opens a stream and processes its responses until the stream closes.

        Returns True if the consumer is closed, and raises `Failure` if it should reconnect.
        """
        connection = await self._cluster.connection()
        call = connection.stream(CONSUME)
        watch = asyncio.create_task(self._watch(call))
        writer = None
        try:
            first = self._attach()
            connection.set_namespace(first.attach)
            # If the stream has already failed, the read below reports the cause.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(first)
            attached = False
            while (response := await call.read()) is not grpc.aio.EOF:
                self._last_response_at = time.monotonic()
                match response.WhichOneof("response"):
                    case "deliveries":
                        self._take(response.deliveries.deliveries)
                    case "settled":
                        if reason := self._pending_settlements.settled(response.settled):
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
                        # Keep reading. The server is about to close the stream with a status code that indicates
                        # whether the failure is transient.
            return attached and self._closing
        except grpc.aio.AioRpcError as error:
            raise self._broken(connection, error) from None
        except asyncio.CancelledError:
            if not watch.done():
                raise
            self._cluster.directory.failed(connection.address)
            self._stray_until = time.monotonic() + _STRAY_ATTACH_S
            raise Failure(f"{connection.address} is not responding", sent=True) from None
        finally:
            watch.cancel()
            if writer:
                writer.cancel()
            call.cancel()

    def _broken(self, connection: Connection, error: grpc.aio.AioRpcError) -> Exception:
        if status_code(error) == ABORTED:
            if time.monotonic() < self._stray_until:
                return Failure("the consumer was displaced by its own delayed attach request", sent=True)
            return Displaced(error.details() or "")
        failure = self._cluster.failed(connection, error, wait_for_capacity=True)
        if isinstance(failure, Failure) and failure.sent:
            self._stray_until = time.monotonic() + _STRAY_ATTACH_S
        return failure

    async def _watch(self, call: Any) -> None:
        """Cancels the streaming RPC if the server stops responding."""
        received_at, limit_s = time.monotonic(), _ATTACH_S
        while (left_s := received_at + limit_s - time.monotonic()) > 0:
            awake_at = time.monotonic() + left_s
            await asyncio.sleep(left_s)
            if time.monotonic() > awake_at + _BUSY_S:
                # This process was stalled, so responses may be waiting to be read. Restart the timeout.
                received_at = time.monotonic()
            if self._last_response_at > received_at:
                received_at, limit_s = self._last_response_at, _HEARTBEAT_TIMEOUT_S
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
        self._stop_sent = False
        return messages_pb2.ConsumeRequest(attach=attach, started=self._started)

    async def _write(self, call: Any) -> None:
        """Writes the consumer's requests to the stream. Ignores stream errors, because the reader task handles them."""
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                self._to_send.clear()
                if self._stopping and not self._stop_sent:
                    self._stop_sent = True
                    pause = messages_pb2.SetCredit(credit=1, pause=True)
                    await call.write(messages_pb2.ConsumeRequest(credit=pause, started=self._started))
                for request in self._pending_settlements.requests():
                    request.started = self._started
                    await call.write(request)
                if self._closing and not self._pending_settlements:
                    await call.write(messages_pb2.ConsumeRequest(close=messages_pb2.CloseConsumer()))
                    return
                await self._to_send.wait()

    def _take(self, deliveries: Any) -> None:
        for delivery in deliveries:
            sequence = delivery.handle.sequence
            token = self._held.get(sequence)
            if token == delivery.token:
                continue
            # If the message was delivered before, the new lease token replaces the old token.
            self._held[sequence] = delivery.token
            if self._stopping:
                # The message was already in transit when the consumer stopped.
                self._requeue(delivery)
            else:
                self._waiting.append(delivery)
        self._wake()

    def _lost(self, leases: Any) -> None:
        for lease in leases:
            self._forget((lease.sequence, lease.token))
        self._pending_settlements.lost(leases)
