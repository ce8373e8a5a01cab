"""An in-memory replacement for the client's gRPC channel."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from typing import Any, TypeVar

import grpc
import grpc.aio

from dwell.fake import exchange_calls, inventory_calls, message_calls, queue_calls, schedule_calls
from dwell.fake.broker import Broker, Calls
from dwell.fake.queue import Consumer, RequestError
from dwell.v1 import cluster_pb2, messages_pb2
from dwell.wire import methods

_HEARTBEAT_S = 1.0
"""The heartbeat interval. Clients consider a stream dead after three seconds without a response."""

_CALLS: Calls = {
    **message_calls.CALLS,
    **inventory_calls.CALLS,
    **queue_calls.CALLS,
    **exchange_calls.CALLS,
    **schedule_calls.CALLS,
}

Found = TypeVar("Found")


class SharedBroker:
    """A thread-safe wrapper for a broker, shared by a test and its clients."""

    def __init__(self, address: str, now_ms: int) -> None:
        self.address = address
        self._broker = Broker(now_ms)
        self._lock = threading.Lock()
        self._waiting: list[tuple[asyncio.AbstractEventLoop, asyncio.Event]] = []

    def do(self, work: Callable[[Broker], Found]) -> Found:
        """Runs `work` under the lock, then delivers messages and wakes all waiters."""
        with self._lock:
            try:
                return work(self._broker)
            finally:
                self._broker.route_retained()
                self._broker.deliver()
                for loop, changed in self._waiting:
                    with contextlib.suppress(RuntimeError):  # The loop is closed.
                        loop.call_soon_threadsafe(changed.set)
                self._waiting.clear()

    async def until(self, probe: Callable[[Broker], Found | None], timeout_s: float) -> Found | None:
        """Waits for `probe` to produce a value and returns that value, or None after `timeout_s` of real time."""
        loop, changed = asyncio.get_running_loop(), asyncio.Event()
        deadline = loop.time() + timeout_s
        while True:
            with self._lock:
                if (found := probe(self._broker)) is not None:
                    return found
                changed.clear()
                self._waiting.append((loop, changed))
            try:
                await asyncio.wait_for(changed.wait(), deadline - loop.time())
            except asyncio.TimeoutError:
                return None


class Channel:
    """The subset of `grpc.aio.Channel` that the client uses."""

    def __init__(self, shared: SharedBroker) -> None:
        self._shared = shared

    def unary_unary(self, path: str, **_: Any) -> Callable[..., Any]:
        """Returns a stub for a unary call."""
        return lambda request, **_: _Call(self._answer(path, request))

    def unary_stream(self, path: str, **_: Any) -> Callable[..., Any]:
        """Returns a stub for a server-streaming call. The fake server always sends a single response."""
        return lambda request, **_: _ResponseStream(self._answer(path, request))

    def stream_stream(self, path: str, **_: Any) -> Callable[..., Any]:
        """Returns a stub for `Consume`, the only bidirectional stream that the client uses."""
        return lambda **_: _Stream(self._shared)

    async def close(self) -> None:
        """Does nothing, because the channel holds no resources."""

    async def _answer(self, path: str, request: Any) -> Any:
        shared = self._shared
        if path == methods.CLUSTER_STATUS.path:
            member = cluster_pb2.Member(node_id=1, client_address=shared.address)
            return cluster_pb2.GetClusterStatusResponse(cluster_id=shared.address, leader_id=1, members=[member])
        if path not in _CALLS:
            call = path.rpartition(".")[2]
            raise _status(RequestError(grpc.StatusCode.UNIMPLEMENTED, f"FakeServer does not support {call}"))
        try:
            if path != methods.RECEIVE.path:
                return shared.do(lambda broker: _CALLS[path](broker, request))

            def receive(broker: Broker) -> Any:
                response = _CALLS[path](broker, request)
                return response if response.deliveries else None

            return await shared.until(receive, request.wait_ms / 1000) or messages_pb2.ReceiveResponse()
        except RequestError as refusal:
            raise _status(refusal) from None


class _Call:
    def __init__(self, work: Coroutine[Any, Any, Any]) -> None:
        self._work = work

    def __await__(self) -> Generator[Any, None, Any]:
        return self._work.__await__()

    async def initial_metadata(self) -> tuple[()]:
        return ()


class _ResponseStream:
    def __init__(self, work: Coroutine[Any, Any, Any]) -> None:
        self._work = work

    async def __aiter__(self) -> AsyncIterator[Any]:
        yield await self._work

    def cancel(self) -> None:
        self._work.close()


class _Stream:
    def __init__(self, shared: SharedBroker) -> None:
        self._shared = shared
        self._consumer: Consumer | None = None
        self._refusal: RequestError | None = None

    async def write(self, request: messages_pb2.ConsumeRequest) -> None:
        def handle_request(broker: Broker) -> None:
            if self._consumer:
                message_calls.handle_request(broker, self._consumer, request)
            else:
                self._consumer = message_calls.attach(broker, request.attach)

        try:
            self._shared.do(handle_request)
        except RequestError as refusal:
            self._refusal = refusal

    async def read(self) -> Any:
        def probe(_: Broker) -> Any:
            return self._consumer.answers.popleft() if self._consumer and self._consumer.answers else self._refusal

        answer = await self._shared.until(probe, _HEARTBEAT_S)
        if isinstance(answer, RequestError):
            raise _status(answer)
        return answer or messages_pb2.ConsumeResponse(heartbeat=messages_pb2.Heartbeat())

    def cancel(self) -> None:
        if consumer := self._consumer:
            self._shared.do(lambda broker: message_calls.detach(broker, consumer))


def _status(refusal: RequestError) -> grpc.aio.AioRpcError:
    nothing = grpc.aio.Metadata()
    return grpc.aio.AioRpcError(refusal.code, nothing, nothing, details=str(refusal))
