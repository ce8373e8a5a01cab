"""A consumer stream that reconnects automatically without losing its message leases."""

import asyncio
import contextlib
import logging
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import grpc
import grpc.aio

from dwell.enums import word
from dwell.errors import (
    Displaced,
    FailedPrecondition,
    LeaseLost,
    NotFound,
    OutcomeUnknown,
    Unavailable,
)
from dwell.forks import leak
from dwell.v1 import message_pb2, messages_pb2
from dwell.v1.methods import CONSUME
from dwell.wire.cluster import Cluster, RetryBackoff
from dwell.wire.connections import Connection
from dwell.wire.delivery_buffer import DeliveryBuffer
from dwell.wire.failure_report import worker_name
from dwell.wire.failures import Failure, deadline_error
from dwell.wire.flow_control import FlowControl
from dwell.wire.leased import LeasedDelivery
from dwell.wire.pending_settlements import PendingSettlement, PendingSettlements
from dwell.wire.settlement import REQUEUE, Completion, Lease, Settlement, ignore_result
from dwell.wire.watchdog import Reconnects, Watchdog

_log = logging.getLogger("dwell")

_HEARTBEAT_LATE_S = 1.5
"""The longest gap between two responses that is normal on a healthy stream."""
_PING_TIMEOUT_S = 2.0
"""The minimum time that a server waits for an unresponsive client before it starts the session timeout."""
_SESSION_TIMEOUT_DEFAULT_S = 30.0
_UNCLAIMED_S = 0.05
"""The time after which an on-demand delivery is returned if no caller has taken it."""
_WARN_AFTER_S, _WARN_INTERVAL_S = 1.0, 10.0
"""The length of an outage before the first warning, which allows for an election, and the time between warnings."""
_FAILOVER_S = 3.0
"""The outage that a closing consumer without messages waits out, in case a delivery was lost in transit."""
_DROPPED = Settlement(delay_ms=1000, abandoned=1)
"""The nack that is sent when a message is garbage collected before it is acked, nacked or rejected.

The delay prevents a tight redelivery loop, because the application will probably drop the message again.
"""


@dataclass(frozen=True, slots=True)
class ConsumerOptions:
    """The options of a consumer stream. See `Queue.consume`."""

    prefetch: int
    session_timeout_ms: int = 0
    always_prefetch: bool = False
    worker: str = ""
    wait_for_cluster: bool = False
    """If true, the first attach is retried indefinitely, like later ones. Otherwise, the client's timeout applies."""


class Subscription:
    """A consumer stream that holds up to `prefetch` messages.

    A background task runs until the subscription is closed or fails. After a failure, `next` raises the error.
    """

    def __init__(
        self,
        cluster: Cluster,
        queue: str,
        options: ConsumerOptions,
        ended: Callable[[Subscription], None],
    ) -> None:
        self.queue = queue
        self._cluster = cluster
        self._options = options
        self._session_timeout_s = options.session_timeout_ms / 1000 or _SESSION_TIMEOUT_DEFAULT_S
        self._consumer_id = uuid.uuid4().hex
        self._loop = asyncio.get_running_loop()
        self.buffer = DeliveryBuffer(self._on_buffer_change)
        self._flow = FlowControl(options.prefetch)
        self._unclaimed_timer: asyncio.TimerHandle | None = None
        # The leased messages by sequence number, including those that are prefetched or have an unconfirmed settlement.
        self._held: dict[int, LeasedDelivery] = {}
        self._pending_settlements = PendingSettlements(self._forget)
        self._to_send = asyncio.Event()
        self._attached = asyncio.Event()
        self._attaches = 0
        self._outage_logged = False
        self._closing = False
        # The number of messages that may have stayed leased when the consumer failed.
        self._stranded = 0
        # The number of attach requests sent. The server uses it to refuse a request that arrives after its retry.
        self._epoch = 0
        self._error: Exception | None = None
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(lambda _: ended(self))

    @property
    def on_demand(self) -> bool:
        """True while the server sends messages only on demand."""
        return self._flow.on_demand

    async def attached(self) -> None:
        """Waits until the server has registered the consumer. Raises the error if attaching fails."""
        await self._attached.wait()
        if self._error:
            raise self._error

    async def next(self, timeout_s: float | None = None) -> LeasedDelivery | None:
        """Returns the next message, or None on timeout or after `stop` or `close`.

        Raises the consumer's error if it has failed.
        """
        deadline = None if timeout_s is None else self.deadline(timeout_s)
        while (leased := self.buffer.take()) is None:
            if self._error:
                raise self._error
            if self.buffer.closed:
                return None
            await self.buffer.wait(None if deadline is None else deadline - time.monotonic())
            if deadline is not None and time.monotonic() >= deadline:
                return self.buffer.take()
        return leased

    def deadline(self, timeout_s: float) -> float:
        """Returns the `time.monotonic` value at which a wait for a message should end. Thread-safe."""
        return time.monotonic() + max(timeout_s, self._flow.wait_min_s)

    def settle(self, lease: Lease, settlement: Settlement, completion: Completion) -> None:
        """Queues an ack, nack or reject to be sent on the stream, and calls `completion` with the result."""
        leased = self._find(lease)
        if leased is None or self._task.done():
            completion(self._error or LeaseLost(f"message {lease[0]} is no longer leased"))
        else:
            leased.settling = True
            self._pending_settlements.add(PendingSettlement(lease, settlement, completion))
            self._to_send.set()

    def settle_nowait(self, lease: Lease, settlement: Settlement) -> None:
        """Sends an ack, nack or reject in the background and ignores the result."""
        self.settle(lease, settlement, ignore_result)

    def mark_settled(self, lease: Lease) -> None:
        """Records that a transaction has acknowledged the message."""
        self._forget(lease)

    def dropped(self, lease: Lease) -> None:
        """Requeues a message that was garbage collected before it was acked, nacked or rejected.

        Otherwise, the message would occupy a prefetch slot forever, and the consumer would eventually stall.
        """
        if self._find(lease) and not self._closing:
            _log.warning(
                "message %d in queue %s was neither acknowledged nor returned, and will be retried; process it in a "
                "`with message:` block, or call `ack`, `nack`, `reject` or `requeue`",
                lease[0],
                self.queue,
            )
            self.settle_nowait(lease, _DROPPED)

    def stop(self) -> None:
        """Stops deliveries and immediately requeues prefetched messages without counting a delivery attempt."""
        self._requeue(self.buffer.drain())
        self.buffer.close()
        self._to_send.set()

    async def close(self) -> None:
        """Waits for pending acks, nacks and rejects, requeues all remaining messages, and closes the stream."""
        self.stop()
        self._closing = True
        self._to_send.set()
        if self._error or self._task.done():
            return
        try:
            await asyncio.wait([self._task], timeout=self._cluster.timeout_s)
        finally:
            self._task.cancel()
        if count := len(self._held) or self._stranded:
            raise OutcomeUnknown(
                f"the server did not confirm closing the consumer of queue {self.queue}; its unsettled messages "
                f"({count}) are redelivered after the session timeout of {self._session_timeout_s:g} s"
            ) from self._error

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
        self.buffer.reset_after_fork()
        leak(self._to_send, self._attached)
        self._to_send, self._attached = asyncio.Event(), asyncio.Event()
        self._attached.set()

    def _requeue(self, deliveries: Iterable[LeasedDelivery]) -> None:
        for leased in deliveries:
            self.settle_nowait(leased.lease, REQUEUE)

    def _find(self, lease: Lease) -> LeasedDelivery | None:
        leased = self._held.get(lease[0])
        return leased if leased and leased.lease == lease else None

    def _forget(self, lease: Lease) -> None:
        if self._find(lease):
            del self._held[lease[0]]

    def _on_buffer_change(self) -> None:
        if self._flow.on_demand and not self.buffer.closed:
            self._loop.call_soon_threadsafe(self._update_demand)

    def _update_demand(self) -> None:
        if self._unclaimed_timer:
            self._unclaimed_timer.cancel()
        self._unclaimed_timer = self._loop.call_later(_UNCLAIMED_S, self._return_unclaimed)
        self._to_send.set()

    def _return_unclaimed(self) -> None:
        if self._flow.on_demand and (surplus := self.buffer.surplus) >= 0:
            self._requeue(self.buffer.drain(surplus))
            self._flow.on_idle()
            self._to_send.set()

    async def _run(self) -> None:
        try:
            await self._stay_attached()
            self._pending_settlements.fail(LeaseLost("the consumer is closed and its messages have been requeued"))
        except Exception as error:
            self._error = error
            self._stranded = 0 if isinstance(error, NotFound | Displaced) else len(self._held)
            self._pending_settlements.fail(error)
        except asyncio.CancelledError:
            self._stranded = len(self._held)
            self._pending_settlements.fail(Unavailable("the consumer was cancelled before the response arrived"))
            raise
        finally:
            for leased in self._held.values():
                leased.lose()
            self._held.clear()
            self.buffer.drain()
            self.buffer.close()
            self._attached.set()

    async def _stay_attached(self) -> None:
        backoff, reconnects, silent_since = RetryBackoff(), Reconnects(), time.monotonic()
        warn_at = silent_since + _WARN_AFTER_S
        while True:
            attaches_before = self._attaches
            try:
                connection = await self._cluster.connections.get(long_lived=True)
                with self._cluster.connections.using(connection):
                    if await self._serve(connection):
                        return
                reason = Failure("the server ended the stream", sent=True)
            except Failure as failure:
                reason = failure
            if self._attaches != attaches_before:
                backoff.reset()
                silent_since = time.monotonic()
                warn_at = silent_since + _WARN_AFTER_S
                if reconnects.record():
                    _log.warning(
                        "the consumer of queue %s keeps reconnecting (%d times): %s",
                        self.queue,
                        reconnects.count,
                        reason,
                    )
            self._pending_settlements.on_disconnect()
            self._pending_settlements.time_out(self._cluster.timeout_s)
            pause_s, now = backoff.next_s(reason.hint_s), time.monotonic()
            is_failover = self._attaches and now < silent_since + _FAILOVER_S
            if self._closing and not (self._held or self._pending_settlements or is_failover):
                return
            persistent = (self._attaches or self._options.wait_for_cluster) and not self._closing
            if not persistent and now + pause_s >= silent_since + self._cluster.timeout_s:
                raise deadline_error(reason, False, now - silent_since)
            level = logging.DEBUG
            if now >= warn_at:
                level, warn_at, self._outage_logged = logging.WARNING, now + _WARN_INTERVAL_S, True
            _log.log(
                level,
                "the consumer of queue %s is reconnecting after %.0f s: %s",
                self.queue,
                now - silent_since,
                reason,
            )
            await asyncio.sleep(pause_s)

    async def _serve(self, connection: Connection) -> bool:
        """Opens a stream and processes its responses until the stream closes.

        Returns True if the consumer is closed, and raises `Failure` if it should reconnect.
        """
        call = connection.stream(CONSUME)
        watchdog = Watchdog(call, self._session_timeout_s + _PING_TIMEOUT_S)
        writer = None
        try:
            first, sent_at = self._attach(), time.monotonic()
            # If the stream has already failed, the read below reports the cause.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(first)
            attached = False
            while (response := await call.read()) is not grpc.aio.EOF:
                received_at = time.monotonic()
                watchdog.on_response(response)
                match response.WhichOneof("response"):
                    case "deliveries":
                        self._on_deliveries(response.deliveries.deliveries)
                    case "revoked":
                        self._on_revoked(response.revoked)
                    case "flow_changed":
                        self._set_mode(response.flow_changed.on_demand)
                    case "settled":
                        self._flow.window.on_settled(response.settled.request_id, received_at)
                        if reason := self._pending_settlements.settled(response.settled):
                            raise Failure(f"{connection.address}: {reason}", sent=True)
                        if self._closing:
                            self._to_send.set()
                    case "attached":
                        self._flow.on_attach(received_at - sent_at)
                        self._on_attached(response.attached)
                        attached = True
                        writer = asyncio.create_task(self._write(call))
                    case "ended":
                        if not response.ended.HasField("failure"):
                            return True
                        # Keep reading. The server is about to close the stream with a status code that indicates
                        # whether the failure is transient.
                        self.buffer.suspend()
                        continue
                if watchdog.stalled:
                    # The responses that queued up while this process was suspended do not prove that the session is
                    # still alive. Attaching again reveals the leases that were lost.
                    raise Failure("the process was stalled for longer than the session timeout", sent=True)
                if attached:
                    self.buffer.renew(received_at + max(self._session_timeout_s, _HEARTBEAT_LATE_S))
            return False
        except grpc.aio.AioRpcError as error:
            raise self._broken(connection, error) from None
        except asyncio.CancelledError:
            if not watchdog.timed_out:
                raise
            self._cluster.directory.failed(connection.address)
            self._cluster.connections.retire(connection)
            raise Failure(f"{connection.address} is not responding", sent=True) from None
        finally:
            # Without a stream, the client would not learn that a prefetched message was revoked or redelivered.
            self.buffer.suspend()
            watchdog.stop()
            if writer:
                writer.cancel()
            call.cancel()

    def _broken(self, connection: Connection, error: grpc.aio.AioRpcError) -> Exception:
        if error.code() == grpc.StatusCode.ABORTED:
            return Displaced(error.details() or "")
        return self._cluster.failed(connection, error, wait_for_capacity=True)

    def _attach(self) -> messages_pb2.ConsumeRequest:
        holding = [message_pb2.Lease(sequence=sequence, token=held.lease[1]) for sequence, held in self._held.items()]
        self._epoch += 1
        attach = messages_pb2.Attach(
            queue=self.queue,
            consumer_id=self._consumer_id,
            worker=worker_name(self._options.worker),
            credit=self._options.prefetch,
            session_timeout_ms=self._options.session_timeout_ms,
            supports_demand=not self._options.always_prefetch,
            holding=holding,
            paused=self.buffer.closed,
            reconnecting=self._attaches > 0,
            epoch=self._epoch,
        )
        return messages_pb2.ConsumeRequest(attach=attach, started=self.buffer.started)

    async def _write(self, call: Any) -> None:
        """Writes the consumer's requests to the stream. Ignores stream errors, because the reader task handles them."""
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                self._to_send.clear()
                flow = self._flow.requests(self.buffer.shortfall, stopping=self.buffer.closed)
                settlements = self._pending_settlements.requests()
                if settlements:
                    request_id = settlements[0].ack.request_id or settlements[0].nack.request_id
                    self._flow.window.on_settling(request_id, time.monotonic())
                # A pause precedes the requeues, or the server would deliver the same messages again. Demand follows
                # them, so that a requeued message keeps its place.
                for request in flow + settlements if self._flow.paused else settlements + flow:
                    request.started = self.buffer.started
                    await call.write(request)
                if self._closing and not self._pending_settlements:
                    await call.write(messages_pb2.ConsumeRequest(close=messages_pb2.CloseConsumer()))
                    return
                await self._to_send.wait()

    def _on_attached(self, attached: messages_pb2.Attached) -> None:
        for lease in attached.lost:
            if leased := self._find((lease.sequence, lease.token)):
                leased.lose()
                self._remove(leased)
        self._pending_settlements.lost(attached.lost)
        self._set_mode(attached.on_demand)
        self._attaches += 1
        self._attached.set()
        if self._outage_logged:
            self._outage_logged = False
            _log.warning("the consumer of queue %s has reconnected", self.queue)

    def _set_mode(self, on_demand: bool) -> None:
        self._flow.set_mode(on_demand)
        if on_demand:
            self._requeue(self.buffer.drain())
        self._to_send.set()

    def _on_deliveries(self, deliveries: Any) -> None:
        self._flow.on_deliveries(len(deliveries), awaited=self.buffer.shortfall > 0)
        for leased in map(LeasedDelivery, deliveries):
            sequence, _ = leased.lease
            if previous := self._held.get(sequence):
                if previous.lease == leased.lease:
                    continue
                previous.lose()
                self._remove(previous)
            self._held[sequence] = leased
            if self.buffer.closed:
                # The message was already in transit when the consumer stopped.
                self._requeue([leased])
            else:
                self.buffer.put(leased)
        self._on_buffer_change()

    def _on_revoked(self, revoked: messages_pb2.Revoked) -> None:
        reason = word(messages_pb2.RevokeReason, revoked.reason)
        for lease in revoked.leases:
            if leased := self._find((lease.sequence, lease.token)):
                leased.cancel(reason)
                self._remove(leased)
        self._on_buffer_change()

    def _remove(self, leased: LeasedDelivery) -> None:
        self._forget(leased.lease)
        if not leased.settling:
            self.buffer.discard(leased)
