"""A connection to one address, shared by all calls and streams."""

import contextlib
import time
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message

from dwell.errors import Unavailable
from dwell.options import DEFAULT_NAMESPACE, Options
from dwell.relay.channel import RelayedChannel
from dwell.v1.cluster_pb2 import GetClusterStatusRequest
from dwell.v1.messages_pb2 import PublishRequest, PublishResponse
from dwell.v1.methods import GET_CLUSTER_STATUS, PUBLISH
from dwell.wire.channels import can_open, open_channel
from dwell.wire.directory import NodeDirectory
from dwell.wire.method import Method
from dwell.wire.status import from_status

_PROBE_TIMEOUT_S = 15.0
"""The timeout for a channel's first call. It allows for slow name resolution, and does not delay other addresses."""


class Connection:
    """A connection to one node.

    A lost connection is replaced instead of reused, because grpcio would apply its own backoff, and then reconnect to
    an IP address that it may have resolved long ago.
    """

    def __init__(self, address: str, options: Options, directory: NodeDirectory) -> None:
        self.address = address
        self.opened_at = time.monotonic()
        self._directory = directory
        self._login = options.login
        self._routing = () if options.namespace == DEFAULT_NAMESPACE else (("dwell-namespace", options.namespace),)
        self._calls: dict[str, Any] = {}
        self._blocking: Any = None
        self._publish_blocking: Any = None
        self._blocking_probe: Any = None
        self._closed = False
        if can_open():
            self._channel = open_channel(address, options.tls)
            self._blocking = open_channel(address, options.tls, blocking=True)
            self._publish_blocking = _bound(self._blocking.unary_unary, PUBLISH)
        else:
            self._channel = RelayedChannel(address, options.tls)

    async def establish(self) -> None:
        """Connects, and records the members and leader that the node reports.

        Raises `grpc.aio.AioRpcError` if the node is unreachable or belongs to another cluster.
        """
        try:
            status = await self.call(GET_CLUSTER_STATUS, GetClusterStatusRequest(), _PROBE_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            if _is_unreachable(error):
                raise
            # The node rejected this request, but it may still accept the caller's.
            return
        members = {member.node_id: member.client_address for member in status.members if member.client_address}
        self._directory.update_cluster(status.cluster_id)
        self._directory.update_members(members.values())
        if leader := members.get(status.leader_id):
            self._directory.update_leader(leader)

    @property
    def is_connected(self) -> bool:
        """False once an established connection is closed, or its node has announced a shutdown. Thread-safe."""
        return not self._closed and self._channel.get_state() is grpc.ChannelConnectivity.READY

    def call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, timeout_s: float
    ) -> Any:
        """Starts a unary call."""
        return self._stub(self._channel.unary_unary, method)(request, timeout=timeout_s, metadata=self._metadata())

    def prepare_blocking(self) -> bool:
        """Returns whether `publish_blocking` is available, and otherwise connects for it in the background.

        The blocking channel needs its own TCP connection, which may be slow to open or go to a stale IP address.
        """
        if self._blocking is None:
            return False
        if probe := self._blocking_probe:
            if not probe.done():
                return False
            if not _is_unreachable(probe):
                return True
        # grpcio raises `ValueError` if another thread has closed the channel.
        with contextlib.suppress(ValueError):
            status = _bound(self._blocking.unary_unary, GET_CLUSTER_STATUS)
            self._blocking_probe = status.future(
                GetClusterStatusRequest(), _PROBE_TIMEOUT_S, self._metadata(), wait_for_ready=True
            )
        return False

    def publish_blocking(self, request: PublishRequest, timeout_s: float) -> tuple[PublishResponse, Any]:
        """Publishes synchronously and returns the response and its metadata.

        Raises `grpc.RpcError` if the call fails or the connection is closed.
        """
        metadata = self._metadata()
        try:
            response, call = self._publish_blocking.with_call(request, timeout_s, metadata)
        except ValueError:
            # grpcio raises `ValueError` if another thread has closed the channel.
            if self._closed:
                empty, text = grpc.aio.Metadata(), "the connection is closed"
                raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, empty, empty, text) from None
            raise
        return response, call.initial_metadata()

    def read[Request: Message, Response: Message](self, method: Method[Request, Response], request: Request) -> Any:
        """Starts a server-streaming call."""
        return self._stub(self._channel.unary_stream, method)(request, metadata=self._metadata())

    def stream[Request: Message, Response: Message](self, method: Method[Request, Response]) -> Any:
        """Opens a bidirectional stream."""
        return self._stub(self._channel.stream_stream, method)(metadata=self._metadata())

    async def close(self) -> None:
        """Closes the connection and cancels in-flight calls."""
        self._closed = True
        if self._blocking:
            self._blocking.close()
        await self._channel.close()

    def _stub[Request: Message, Response: Message](self, kind: Any, method: Method[Request, Response]) -> Any:
        if (made := self._calls.get(method.path)) is None:
            made = self._calls[method.path] = _bound(kind, method)
        return made

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        # Every call names the cluster, because grpcio reconnects transparently to whichever node has the address.
        cluster_id = self._directory.cluster_at(self.address)
        routing = (*self._routing, ("dwell-cluster", cluster_id)) if cluster_id else self._routing
        return (*routing, ("authorization", self._login())) if self._login else routing


def _is_unreachable(outcome: Any) -> bool:
    return isinstance(from_status(outcome), Unavailable)


def _bound[Request: Message, Response: Message](kind: Any, method: Method[Request, Response]) -> Any:
    return kind(
        method.path,
        request_serializer=method.request.SerializeToString,
        response_deserializer=method.response.FromString,
    )
