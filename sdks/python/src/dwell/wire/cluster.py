"""RPC execution: node selection, retries and deadlines."""

import asyncio
import logging
import random
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from enum import Enum, auto

import grpc
import grpc.aio
from google.protobuf.message import Message

from dwell.errors import DwellError, NotFound, OutcomeUnknown, ResourceExhausted, Unavailable
from dwell.options import Options
from dwell.v1.methods import ACK, EXPIRE_NOW, EXTEND, MUTATE_BATCH, NACK, PUBLISH, RECALL, RESCHEDULE, RETRY, TRANSACT
from dwell.wire.connections import Connection
from dwell.wire.directory import NodeDirectory
from dwell.wire.failures import Failure, deadline_error, describe, failed_retry
from dwell.wire.method import Method
from dwell.wire.pool import ConnectionPool
from dwell.wire.status import from_status

_log = logging.getLogger("dwell")

_SMALL_ATTEMPT_S = 10.0
"""The timeout for one attempt of a small call. An HTTP/2 proxy answers pings even if the node behind it is frozen."""
_SMALL_BYTES = 16 * 1024
_HAS_SMALL_RESPONSE = frozenset(
    it.path for it in (PUBLISH, TRANSACT, ACK, NACK, EXTEND, RECALL, RESCHEDULE, MUTATE_BATCH, EXPIRE_NOW)
)
_SEQUENCED = frozenset(it.path for it in (PUBLISH, TRANSACT, RECALL, RESCHEDULE, MUTATE_BATCH, EXPIRE_NOW, RETRY))
"""The methods whose requests carry a producer's sequence number."""
_ATTEMPT_MIN_S = 0.1
"""The minimum timeout for one attempt. It applies even if less time remains before the call's deadline."""
_RECONNECT_AFTER_S = 1.0
"""The minimum age at which a working connection is replaced because its node cannot serve calls.

A new connection through a load balancer may reach another node. The limit avoids a handshake for every retry.
"""
_BACKOFF_INITIAL_S, _BACKOFF_MULTIPLIER, _BACKOFF_MAX_S = 0.01, 1.25, 0.1
_RETRY_AFTER_MAX_S = 5.0
_WARN_AFTER_S, _WARN_INTERVAL_S = 1.0, 10.0
"""The delay before the first warning about retries, and the minimum interval between later warnings.

The initial delay is long enough for a leader election to finish.
"""


class Idempotency(Enum):
    """The idempotency of a request, which determines how it is retried."""

    READ_ONLY = auto()
    """The request has no side effects."""
    IDEMPOTENT = auto()
    """The request is safe to retry. It is either idempotent or deduplicated by its producer sequence number."""
    IDEMPOTENT_CREATE = auto()
    """The request is safe to retry. Resource limit errors are not retried, because waiting would not help."""
    IDEMPOTENT_DELETE = auto()
    """The request is safe to retry, but a retry may fail with `NotFound` if an earlier attempt succeeded."""
    NOT_IDEMPOTENT = auto()
    """The request is retried only if the previous attempt definitely had no effect."""


@dataclass(frozen=True, slots=True)
class CallResult[Response: Message]:
    """The result of a successful call."""

    response: Response
    repeated: bool
    """True if an earlier attempt may have taken effect."""


class RetryBackoff:
    """Exponential backoff with jitter, so that clients do not all retry at the same time."""

    def __init__(self) -> None:
        self._next_s = _BACKOFF_INITIAL_S

    def reset(self) -> None:
        """Resets the delay after a success."""
        self._next_s = _BACKOFF_INITIAL_S

    def next_s(self, hint_s: float = 0.0) -> float:
        """Returns the next delay, honoring the server's retry hint up to `_RETRY_AFTER_MAX_S`."""
        chosen = self._next_s * random.uniform(0.5, 1.5)
        self._next_s = min(self._next_s * _BACKOFF_MULTIPLIER, _BACKOFF_MAX_S)
        return max(chosen, min(hint_s, _RETRY_AFTER_MAX_S) * random.uniform(1.0, 1.25))


def attempt_timeout_s[Request: Message, Response: Message](
    method: Method[Request, Response], request: Request, left_s: float
) -> float:
    """Returns the timeout for one attempt.

    A call that may be large gets all the remaining time, because it ends early if its connection falls silent.
    """
    is_small = method.path in _HAS_SMALL_RESPONSE and request.ByteSize() <= _SMALL_BYTES
    return min(left_s, _SMALL_ATTEMPT_S) if is_small else left_s


class Cluster:
    """A client's view of the cluster and its connections to the nodes."""

    def __init__(self, options: Options) -> None:
        self.namespace = options.namespace
        self.timeout_s = options.timeout_s
        self.directory = NodeDirectory(options.servers, options.follow_leader, options.accepts)
        self.connections = ConnectionPool(options, self.directory)
        self._warned_at = -_WARN_INTERVAL_S

    @property
    def closed(self) -> bool:
        """True once the client has been closed."""
        return self.connections.closed

    async def close(self) -> None:
        """Closes all connections and cancels in-flight calls."""
        await self.connections.close()

    async def call[Request: Message, Response: Message](
        self,
        method: Method[Request, Response],
        request: Request,
        idempotency: Idempotency,
        *,
        extra_timeout_s: float = 0.0,
        deadline: float | None = None,
        first: tuple[Connection, grpc.RpcError] | None = None,
        on_uncertain: Callable[[], None] = lambda: None,
    ) -> CallResult[Response]:
        """Retries a call until it gets a response or reaches its deadline.

        `extra_timeout_s` allows additional time for long polling. `deadline` is a `time.monotonic` value. If the caller
        has already made a failed attempt, `first` holds that attempt's connection and error. `on_uncertain` is called
        when an attempt fails or is cancelled, but may take effect.

        Raises the error that the server returned, if any. Otherwise, raises `Unavailable` if the call had no effect, or
        `OutcomeUnknown` if it may have taken effect.
        """
        started = deadline - self.timeout_s if first and deadline else time.monotonic()
        deadline = deadline or started + self.timeout_s + extra_timeout_s
        backoff, repeated = RetryBackoff(), False
        while True:
            left_s = max(deadline - time.monotonic(), _ATTEMPT_MIN_S)
            try:
                if first:
                    tried, first = first, None
                    raise self.failed(*tried, wait_for_capacity=idempotency is not Idempotency.IDEMPOTENT_CREATE)
                attempt_s = attempt_timeout_s(method, request, left_s)
                connection = await self.connections.get()
                try:
                    response = await self._attempt(method, request, idempotency, attempt_s, connection)
                except asyncio.CancelledError:
                    on_uncertain()
                    raise
                return CallResult(response, repeated)
            except Unavailable:
                if repeated:
                    raise OutcomeUnknown("the client was closed before the response arrived") from None
                raise
            except NotFound as error:
                if repeated and idempotency is Idempotency.IDEMPOTENT_DELETE:
                    raise OutcomeUnknown(f"{error}; an earlier delete attempt may have succeeded") from None
                raise
            except DwellError as error:
                if repeated and method.path in _SEQUENCED:
                    raise failed_retry(error) from None
                raise
            except Failure as failure:
                if failure.sent and idempotency is Idempotency.NOT_IDEMPOTENT:
                    raise OutcomeUnknown(str(failure)) from None
                # A batch of mutations can reach a resource limit after some of them have been applied.
                is_partial = failure.exhausted is not None and method.path == MUTATE_BATCH.path
                repeated = repeated or is_partial or (failure.sent and idempotency is not Idempotency.READ_ONLY)
                if repeated:
                    on_uncertain()
                pause_s, now = backoff.next_s(failure.hint_s), time.monotonic()
                if now + pause_s >= deadline:
                    raise deadline_error(failure, repeated, now - started) from None
                if now - started > _WARN_AFTER_S and now - self._warned_at > _WARN_INTERVAL_S:
                    self._warned_at = now
                    _log.warning("no node is available; retrying for up to %.0f s: %s", deadline - started, failure)
            await asyncio.sleep(pause_s)

    async def _attempt[Request: Message, Response: Message](
        self,
        method: Method[Request, Response],
        request: Request,
        idempotency: Idempotency,
        timeout_s: float,
        connection: Connection,
    ) -> Response:
        call = connection.call(method, request, timeout_s)
        try:
            with self.connections.using(connection):
                response: Response = await call
                self.observe(await call.initial_metadata())
        except grpc.aio.AioRpcError as error:
            raise self.failed(
                connection, error, wait_for_capacity=idempotency is not Idempotency.IDEMPOTENT_CREATE
            ) from None
        except asyncio.CancelledError:
            if self.connections.closed:
                raise OutcomeUnknown("the client was closed before the response arrived") from None
            raise
        return response

    def failed(self, connection: Connection, error: grpc.aio.AioRpcError, *, wait_for_capacity: bool) -> Exception:
        """Converts a retryable gRPC error to a `Failure`, and any other gRPC error to the exception to raise."""
        cause = from_status(error)
        exhausted = isinstance(cause, ResourceExhausted) and wait_for_capacity
        if not exhausted and not isinstance(cause, Unavailable):
            return cause
        self.directory.failed(connection.address)
        metadata = error.trailing_metadata() or ()
        self.observe(metadata)
        hint_s = next((float(value) / 1000 for key, value in metadata if key == "dwell-retry-after-ms"), 0.0)
        # A retry hint comes from a node, so it shows that the connection works.
        if not exhausted and (not hint_s or time.monotonic() - connection.opened_at >= _RECONNECT_AFTER_S):
            self.connections.retire(connection)
        # The pool hands out only established connections, so the request may have reached the node.
        return Failure(
            describe(connection.address, error),
            sent=not exhausted,
            hint_s=hint_s,
            exhausted=cause if exhausted else None,
        )

    def observe(self, metadata: object) -> None:
        """Updates the known cluster ID and leader from response metadata. Thread-safe."""
        values = dict(iter(metadata or ()))  # type: ignore[call-overload]
        self.directory.update_cluster(values.get("dwell-cluster", ""))
        if leader := values.get("dwell-leader"):
            self.directory.update_leader(leader)

    async def read[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, *, on_restart: Callable[[], None] | None = None
    ) -> AsyncIterator[Response]:
        """Yields the responses of a server-streaming call, retrying only until the first response arrives.

        Retrying later would be unsafe, because each response may report changes that the server has already made.
        A read-only call passes `on_restart`, which discards the responses so far, and is retried at any point.

        Raises the same errors as `call`, and `OutcomeUnknown` if the stream is interrupted.
        """
        started, backoff = time.monotonic(), RetryBackoff()
        while True:
            try:
                connection = await self.connections.get()
                steps, received_any = connection.read(method, request), False
                try:
                    with self.connections.using(connection):
                        async for step in steps:
                            received_any = True
                            yield step
                    return
                except grpc.aio.AioRpcError as error:
                    failure = self.failed(connection, error, wait_for_capacity=True)
                    if received_any and not on_restart and isinstance(failure, Failure):
                        raise OutcomeUnknown(
                            f"request interrupted: {failure}; retry to process the remaining messages"
                        ) from None
                    raise failure from None
                finally:
                    steps.cancel()
            except Failure as failure:
                pause_s, now = backoff.next_s(failure.hint_s), time.monotonic()
                if now + pause_s >= started + self.timeout_s:
                    raise deadline_error(failure, failure.sent and not on_restart, now - started) from None
            if on_restart:
                on_restart()
            await asyncio.sleep(pause_s)
