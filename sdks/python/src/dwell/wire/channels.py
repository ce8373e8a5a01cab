"""Creation and configuration of gRPC channels."""

import os
import uuid
from typing import Any

import grpc
import grpc.aio

from dwell.options import Tls

# Silence the line that grpcio prints by default for every failed connection attempt. The client's own errors and logs
# already report these failures.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")


_MESSAGE_BYTES_MAX = 64 * 1024 * 1024
"""The maximum size of a response. Bodies can exceed grpcio's default of 4 MiB. The server limits requests."""

_CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", _MESSAGE_BYTES_MAX),
    # A frozen or partitioned node does not close its connections. On a slow link, the acknowledgement of a ping is
    # stuck behind large messages, so no ping may be sent while the connection works. Any incoming byte postpones a
    # keepalive ping, and nodes send something every second. Bandwidth probes are pings too, so use a fixed window.
    ("grpc.keepalive_time_ms", 3500),
    ("grpc.http2.ping_timeout_ms", 1000),
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", 4 * 1024 * 1024),
    # grpcio uses this only as the TCP user timeout, which ends an upload that is so blocked that no ping can be sent.
    ("grpc.keepalive_timeout_ms", 4000),
    ("grpc.http2.max_pings_without_data", 0),
    # Reconnect quickly, because a leader election takes less than a second. By default, grpcio backs off for up to two
    # minutes and waits 20 seconds for a connection.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
]


_opened_by: int | None = None
"""The ID of the process that opened the first channel."""


def can_open() -> bool:
    """Returns whether this process can open a gRPC channel.

    Returns False if the process was forked after its parent opened a channel: grpcio's threads do not survive a fork.
    """
    return _opened_by in (None, os.getpid())


def open_channel(address: str, tls: Tls | None, *, blocking: bool = False) -> Any:
    """Opens a channel that connects on first use.

    Each channel has its own TCP connection. By default, grpcio shares connections and their backoff across the
    process, so a new channel to a load balancer would reach the same node as the old one.
    """
    global _opened_by
    # Disable grpcio's fork support, because it starts threads that can crash the child process.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    _opened_by = os.getpid()
    options = [*_CHANNEL_OPTIONS, ("dwell.connection", uuid.uuid4().hex)]
    kind = grpc if blocking else grpc.aio
    if tls is None:
        return kind.insecure_channel(address, options)
    credentials = grpc.ssl_channel_credentials(tls.authorities, tls.key, tls.certificate)
    return kind.secure_channel(address, credentials, options)
