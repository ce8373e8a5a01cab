"""Connections to the nodes: one for each address, opened when it is first needed, shared by all calls and streams."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from dwell.errors import DwellError, Unavailable
from dwell.options import DEFAULT_NAMESPACE, Options
from dwell.relay.channel import RelayedChannel
from dwell.v1.messages_pb2 import PublishRequest, PublishResponse
from dwell.wire.channels import can_open, open_channel
from dwell.wire.methods import PUBLISH, Method, Request, Response

CHANNELS: dict[str, Callable[[], Any]] = {}
"""Addresses where no node is, but a fake in this process, and what to use there in place of gRPC's channels."""


class Connection:
    """To one node."""

    def __init__(self, address: str, options: Options) -> None:
        self.address = address
        self._login = options.login
        self._namespace = "" if options.namespace == DEFAULT_NAMESPACE else options.namespace
        self._routing = (("dwell-namespace", self._namespace),) if self._namespace else ()
        self._calls: dict[str, Any] = {}
        self._blocking: Any = None
        self._publish_here: Any = None
        if address in CHANNELS:
            self._channel = CHANNELS[address]()
        elif can_open():
            self._channel = open_channel(address, options.tls)
            self._blocking = open_channel(address, options.tls, blocking=True)
            self._publish_here = _bound(self._blocking.unary_unary, PUBLISH)
        else:
            self._channel = RelayedChannel(address, options.tls)

    def call(self, method: Method[Request, Response], request: Request, timeout_s: float) -> Any:
        """One request, one answer."""
        self.name_namespace(request)
        return self._made(self._channel.unary_unary, method)(request, timeout=timeout_s, metadata=self._metadata())

    @property
    def serves_threads(self) -> bool:
        """It has `publish_here`."""
        return self._blocking is not None

    def publish_here(self, request: PublishRequest, timeout_s: float) -> tuple[PublishResponse, Any]:
        """The answer and its metadata, for a thread that waits. Errors: `grpc.RpcError`; `Unavailable` once closed."""
        self.name_namespace(request)
        metadata = self._metadata()
        try:
            response, call = self._publish_here.with_call(request, timeout_s, metadata)
        except ValueError as error:
            if "Channel closed" in str(error) or "closed channel" in str(error):
                raise Unavailable("the client is closed") from None
            raise
        return response, call.initial_metadata()

    def read(self, method: Method[Request, Response], request: Request) -> Any:
        """One request, a stream of answers."""
        self.name_namespace(request)
        return self._made(self._channel.unary_stream, method)(request, metadata=self._metadata())

    def stream(self, method: Method[Request, Response]) -> Any:
        """Streams both ways."""
        return self._made(self._channel.stream_stream, method)(metadata=self._metadata())

    def name_namespace(self, request: Any) -> None:
        """A server of before namespaces overlooks the metadata, and refuses this: so nothing lands in `default` by mistake."""
        if self._namespace and hasattr(request, "namespace"):
            request.namespace = self._namespace

    async def close(self) -> None:
        """Ends the calls that are under way."""
        if self._blocking:
            self._blocking.close()
        await self._channel.close()

    def _made(self, kind: Any, method: Method[Request, Response]) -> Any:
        if (made := self._calls.get(method.path)) is None:
            made = self._calls[method.path] = _bound(kind, method)
        return made

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        return (*self._routing, ("authorization", self._login())) if self._login else self._routing


def _bound(kind: Any, method: Method[Request, Response]) -> Any:
    return kind(
        method.path,
        request_serializer=method.request.SerializeToString,
        response_deserializer=method.response.FromString,
    )


class Connections:
    """Those that are open."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._open: dict[str, Connection] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed = False

    def open_to(self, address: str) -> Connection | None:
        """Any thread may ask."""
        return self._open.get(address)

    def to(self, address: str) -> Connection:
        """The connection to an address. Whether anybody is there shows when it is used. Errors: `Unavailable` once closed;
        `DwellError` in another event loop than before, where grpcio's connections do not work."""
        if self.closed:
            raise Unavailable("the client is closed")
        loop = asyncio.get_running_loop()
        if self._loop not in (None, loop):
            raise DwellError("this client belongs to another event loop: connect within each `asyncio.run`")
        self._loop = loop
        if (connection := self._open.get(address)) is None:
            connection = self._open[address] = Connection(address, self._options)
        return connection

    async def close(self) -> None:
        """Ends all calls."""
        self.closed = True
        while self._open:
            await self._open.popitem()[1].close()
