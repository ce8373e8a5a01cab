"""A connection pool. Each address has one connection, opened on first use and shared by all calls and streams."""

from __future__ import annotations

import asyncio
from typing import Any

from dwell.errors import DwellError, Unavailable
from dwell.options import DEFAULT_NAMESPACE, Options
from dwell.relay.channel import RelayedChannel
from dwell.v1.messages_pb2 import PublishRequest, PublishResponse
from dwell.wire.channels import can_open, open_channel
from dwell.wire.directory import NodeDirectory
from dwell.wire.methods import PUBLISH, Method, Request, Response


class Connection:
    """A connection to one node."""

    def __init__(self, address: str, options: Options, directory: NodeDirectory) -> None:
        self.address = address
        self._directory = directory
        self._login = options.login
        self._namespace = "" if options.namespace == DEFAULT_NAMESPACE else options.namespace
        self._routing = (("dwell-namespace", self._namespace),) if self._namespace else ()
        self._calls: dict[str, Any] = {}
        self._blocking: Any = None
        self._publish_blocking: Any = None
        if can_open():
            self._channel = open_channel(address, options.tls)
            self._blocking = open_channel(address, options.tls, blocking=True)
            self._publish_blocking = _bound(self._blocking.unary_unary, PUBLISH)
        else:
            self._channel = RelayedChannel(address, options.tls)

    def call(self, method: Method[Request, Response], request: Request, timeout_s: float) -> Any:
        """Starts a unary call."""
        self.set_namespace(request)
        return self._stub(self._channel.unary_unary, method)(request, timeout=timeout_s, metadata=self._metadata())

    @property
    def supports_blocking(self) -> bool:
        """True if `publish_blocking` is available on this connection."""
        return self._blocking is not None

    def publish_blocking(self, request: PublishRequest, timeout_s: float) -> tuple[PublishResponse, Any]:
        """Publishes synchronously and returns the response and its metadata.

        Raises `grpc.RpcError` if the call fails, and `Unavailable` if the client is closed.
        """
        self.set_namespace(request)
        metadata = self._metadata()
        try:
            response, call = self._publish_blocking.with_call(request, timeout_s, metadata)
        except ValueError as error:
            if "Channel closed" in str(error) or "closed channel" in str(error):
                raise Unavailable("the client is closed") from None
            raise
        return response, call.initial_metadata()

    def read(self, method: Method[Request, Response], request: Request) -> Any:
        """Starts a server-streaming call."""
        self.set_namespace(request)
        return self._stub(self._channel.unary_stream, method)(request, metadata=self._metadata())

    def stream(self, method: Method[Request, Response]) -> Any:
        """Opens a bidirectional stream."""
        return self._stub(self._channel.stream_stream, method)(metadata=self._metadata())

    def set_namespace(self, request: Any) -> None:
        """Sets the request's namespace field, if it has one.

        A server without namespace support would ignore the namespace in the gRPC metadata and apply the request to
        `default`. Setting this field makes such a server reject the request instead.
        """
        if self._namespace and hasattr(request, "namespace"):
            request.namespace = self._namespace

    async def close(self) -> None:
        """Closes the connection and cancels in-flight calls."""
        if self._blocking:
            self._blocking.close()
        await self._channel.close()

    def _stub(self, kind: Any, method: Method[Request, Response]) -> Any:
        if (made := self._calls.get(method.path)) is None:
            made = self._calls[method.path] = _bound(kind, method)
        return made

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        # Every call names the cluster, because grpcio reconnects transparently to whichever node has the address.
        cluster_id = self._directory.cluster_at(self.address)
        routing = (*self._routing, ("dwell-cluster", cluster_id)) if cluster_id else self._routing
        return (*routing, ("authorization", self._login())) if self._login else routing


def _bound(kind: Any, method: Method[Request, Response]) -> Any:
    return kind(
        method.path,
        request_serializer=method.request.SerializeToString,
        response_deserializer=method.response.FromString,
    )


class ConnectionPool:
    """The open connections of a client, by address."""

    def __init__(self, options: Options, directory: NodeDirectory) -> None:
        self._options = options
        self._directory = directory
        self._open: dict[str, Connection] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed = False

    def get_if_open(self, address: str) -> Connection | None:
        """Returns the open connection to `address`, if any. Thread-safe."""
        return self._open.get(address)

    def to(self, address: str) -> Connection:
        """Returns the connection to `address`, creating it if necessary. Does not check that the node is reachable.

        Raises `Unavailable` if the pool is closed. Raises `DwellError` if called from a different event loop than
        before, because grpcio channels are bound to one loop.
        """
        if self.closed:
            raise Unavailable("the client is closed")
        loop = asyncio.get_running_loop()
        if self._loop not in (None, loop):
            raise DwellError("this client belongs to another event loop; create a new client in each `asyncio.run`")
        self._loop = loop
        if (connection := self._open.get(address)) is None:
            connection = self._open[address] = Connection(address, self._options, self._directory)
        return connection

    async def close(self) -> None:
        """Closes all connections and cancels in-flight calls."""
        self.closed = True
        while self._open:
            await self._open.popitem()[1].close()
