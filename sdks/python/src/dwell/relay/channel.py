"""What stands in a forked process where others have a channel of grpcio."""

from __future__ import annotations

import asyncio
import functools
import itertools
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any

import grpc
import grpc.aio

from dwell.options import Tls
from dwell.relay.frames import received, send
from dwell.relay.process import HELPER

_numbers = itertools.count()


class RelayedChannel:
    """Has the methods of `grpc.aio.Channel` that the client calls. A helper that dies is a connection that breaks."""

    def __init__(self, address: str, tls: Tls | None) -> None:
        self._to = address, tls
        self._line = _Line(*self._to)

    def _method(self, kind: str, path: str, request_serializer: Any, response_deserializer: Any) -> Callable[..., Any]:
        def begin(*requests: object, **options: Any) -> _Call:
            if self._line.failure:
                self._line = _Line(*self._to)
            call = _Call(self._line, request_serializer, response_deserializer, options.get("timeout"))
            self._line.tell("begin", call.number, kind, path, [request_serializer(one) for one in requests], options)
            return call

        return begin

    unary_unary = functools.partialmethod(_method, "unary_unary")
    unary_stream = functools.partialmethod(_method, "unary_stream")
    stream_stream = functools.partialmethod(_method, "stream_stream")

    async def close(self) -> None:
        """Ends the calls that are under way."""
        await self._line.close()


class _Line:
    """To one channel of the helper."""

    def __init__(self, address: str, tls: Tls | None) -> None:
        self.failure = ""
        self._early: list[tuple[object, ...]] = [(address, tls)]
        self._writer: asyncio.StreamWriter | None = None
        self._questions: dict[int, asyncio.Future[Any]] = {}
        self._task = asyncio.create_task(self._listen())

    def tell(self, *values: object) -> None:
        if self._writer:
            send(self._writer, *values)
        else:
            self._early.append(values)

    def ask(self, verb: str, call: int, request: bytes) -> asyncio.Future[Any]:
        """The result is the answer, or an error."""
        if self.failure:
            raise _status(grpc.StatusCode.UNAVAILABLE, self.failure)
        question = next(_numbers)
        answer = self._questions[question] = asyncio.get_running_loop().create_future()
        answer.add_done_callback(lambda _: self._questions.pop(question))
        self.tell(verb, call, question, request)
        return answer

    async def close(self) -> None:
        self.failure = "the client is closed"
        for answer in self._questions.values():
            answer.cancel()
        self._task.cancel()
        await asyncio.wait([self._task])

    async def _listen(self) -> None:
        try:
            reader, self._writer = await asyncio.open_connection(sock=HELPER.connect())
            while self._early:
                self.tell(*self._early.pop(0))
            async for question, answer in received(reader):
                self._answered(question, answer)
        except OSError as error:
            if not self._writer:
                self.failure = f"failed to connect to the helper of this forked process: {error}"
        finally:
            self.failure = self.failure or "the helper of this forked process has ended"
            for question in self._questions:
                self._answered(question, _status(grpc.StatusCode.UNAVAILABLE, self.failure))
            if self._writer:
                self._writer.close()

    def _answered(self, question: int, answer: object) -> None:
        if (waiting := self._questions.get(question)) and not waiting.done():
            waiting.set_result(answer)


class _Call:
    """Of any of the three kinds."""

    def __init__(self, line: _Line, encode: Any, decode: Any, timeout_s: float | None) -> None:
        self.number = next(_numbers)
        self._line = line
        self._encode, self._decode = encode, decode
        self._timeout_s = timeout_s
        self._metadata: object = ()
        self._asked: dict[str, asyncio.Future[Any]] = {}
        self._ended = False

    def __await__(self) -> Generator[Any, None, Any]:
        return self._result().__await__()

    async def _result(self) -> Any:
        try:
            response, self._metadata = await asyncio.wait_for(self._ask("result"), self._timeout_s)
        except asyncio.TimeoutError:
            raise _status(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
        finally:
            self.cancel()
        return self._decode(response)

    async def initial_metadata(self) -> object:
        return self._metadata

    async def write(self, request: object) -> None:
        await self._ask("write", self._encode(request))

    async def read(self) -> Any:
        response = await self._ask("read")
        return grpc.aio.EOF if response is None else self._decode(response)

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (response := await self.read()) is not grpc.aio.EOF:
            yield response

    def cancel(self) -> None:
        if not self._ended:
            self._ended = True
            self._line.tell("end", self.number)
            for answer in self._asked.values():
                answer.cancel()

    async def _ask(self, verb: str, request: bytes = b"") -> Any:
        if self._ended:
            raise asyncio.CancelledError
        self._asked[verb] = self._line.ask(verb, self.number, request)
        if isinstance(answer := await self._asked[verb], Exception):
            raise answer
        return answer


def _status(code: grpc.StatusCode, text: str) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=text)
