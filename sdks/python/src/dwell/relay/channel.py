"""A replacement for the gRPC channel in forked processes."""

import asyncio
import functools
import itertools
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any

import grpc
import grpc.aio

from dwell.options import Tls
from dwell.relay.frames import DISCONNECTED, received, send
from dwell.relay.process import HELPER

_numbers = itertools.count()


class RelayedChannel:
    """The subset of `grpc.aio.Channel` that the client uses, relayed through a helper process.

    If the helper process crashes, the client sees a broken connection.
    """

    def __init__(self, address: str, tls: Tls | None) -> None:
        self._connection = _HelperConnection(address, tls)

    def _method(self, kind: str, path: str, request_serializer: Any, response_deserializer: Any) -> Callable[..., Any]:
        def begin(*requests: object, **options: Any) -> _Call:
            call = _Call(self._connection, request_serializer, response_deserializer, options.get("timeout"))
            self._connection.notify(
                "begin", call.number, kind, path, [request_serializer(one) for one in requests], options
            )
            return call

        return begin

    unary_unary = functools.partialmethod(_method, "unary_unary")
    unary_stream = functools.partialmethod(_method, "unary_stream")
    stream_stream = functools.partialmethod(_method, "stream_stream")

    def get_state(self) -> grpc.ChannelConnectivity:
        """Returns `READY` until the connection to the node or to the helper process is lost."""
        lost = self._connection.disconnected or self._connection.failure
        return grpc.ChannelConnectivity.IDLE if lost else grpc.ChannelConnectivity.READY

    async def close(self) -> None:
        """Closes the connection and cancels in-flight calls."""
        await self._connection.close()


class _HelperConnection:
    """A connection to one gRPC channel in the helper process."""

    def __init__(self, address: str, tls: Tls | None) -> None:
        self.failure = ""
        self.disconnected = False
        self._early: list[tuple[object, ...]] = [(address, tls)]
        self._writer: asyncio.StreamWriter | None = None
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._task = asyncio.create_task(self._listen())

    def notify(self, *values: object) -> None:
        if self._writer:
            send(self._writer, *values)
        else:
            self._early.append(values)

    def send_request(self, verb: str, call: int, request: bytes) -> asyncio.Future[Any]:
        """Sends a request and returns a future whose result is the response or an exception object."""
        if self.failure:
            raise _status(grpc.StatusCode.UNAVAILABLE, self.failure)
        request_number = next(_numbers)
        answer = self._pending[request_number] = asyncio.get_running_loop().create_future()
        answer.add_done_callback(lambda _: self._pending.pop(request_number))
        self.notify(verb, call, request_number, request)
        return answer

    async def close(self) -> None:
        self.failure = "the client is closed"
        for answer in self._pending.values():
            answer.cancel()
        self._task.cancel()
        await asyncio.wait([self._task])

    async def _listen(self) -> None:
        try:
            reader, self._writer = await asyncio.open_connection(sock=HELPER.connect())
            while self._early:
                self.notify(*self._early.pop(0))
            async for request_number, answer in received(reader):
                self._on_response(request_number, answer)
        except OSError as error:
            if not self._writer:
                self.failure = f"failed to connect to the gRPC helper process: {error}"
        finally:
            self.failure = self.failure or "the gRPC helper process exited"
            for request_number in self._pending:
                self._on_response(request_number, _status(grpc.StatusCode.UNAVAILABLE, self.failure))
            if self._writer:
                self._writer.close()

    def _on_response(self, request_number: int, answer: object) -> None:
        if request_number == DISCONNECTED:
            self.disconnected = True
        elif (waiting := self._pending.get(request_number)) and not waiting.done():
            waiting.set_result(answer)


class _Call:
    """A relayed unary, server-streaming or bidirectional call."""

    def __init__(self, connection: _HelperConnection, encode: Any, decode: Any, timeout_s: float | None) -> None:
        self.number = next(_numbers)
        self._connection = connection
        self._encode, self._decode = encode, decode
        self._timeout_s = timeout_s
        self._metadata: object = ()
        self._requested: dict[str, asyncio.Future[Any]] = {}
        self._ended = False

    def __await__(self) -> Generator[Any, None, Any]:
        return self._result().__await__()

    async def _result(self) -> Any:
        try:
            response, self._metadata = await asyncio.wait_for(self._send_request("result"), self._timeout_s)
        except TimeoutError:
            raise _status(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
        finally:
            self.cancel()
        return self._decode(response)

    async def initial_metadata(self) -> object:
        return self._metadata

    async def write(self, request: object) -> None:
        await self._send_request("write", self._encode(request))

    async def read(self) -> Any:
        response = await self._send_request("read")
        return grpc.aio.EOF if response is None else self._decode(response)

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (response := await self.read()) is not grpc.aio.EOF:
            yield response

    def cancel(self) -> None:
        if not self._ended:
            self._ended = True
            self._connection.notify("end", self.number)
            for answer in self._requested.values():
                answer.cancel()

    async def _send_request(self, verb: str, request: bytes = b"") -> Any:
        if self._ended:
            raise asyncio.CancelledError
        self._requested[verb] = self._connection.send_request(verb, self.number, request)
        if isinstance(answer := await self._requested[verb], Exception):
            raise answer
        return answer


def _status(code: grpc.StatusCode, text: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=text)
