"""The channels of grpcio, with its traps set right."""

from __future__ import annotations

import os
from typing import Any

import grpc
import grpc.aio

from dwell.options import Tls

# grpcio writes a line to the terminal for each connection that does not come about, unless it is told otherwise. What matters
# of that is in the errors and the log.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")


_MESSAGE_BYTES_MAX = 64 * 1024 * 1024
"""grpcio takes 4 MiB otherwise, and bodies may be larger."""

_CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", _MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", _MESSAGE_BYTES_MAX),
    # A node that is frozen, or cut off, breaks no connection: unanswered pings do, after two to three seconds.
    ("grpc.keepalive_time_ms", 1000),
    ("grpc.keepalive_timeout_ms", 1500),
    ("grpc.http2.ping_timeout_ms", 1500),
    ("grpc.http2.max_pings_without_data", 0),
    # An election takes less than a second. grpcio would wait for up to two minutes before it connects again, and for 20
    # seconds for a connection.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
]


_opened_by: int | None = None
"""The process that has opened the first channel."""


def can_open() -> bool:
    """False in a process that was forked from one with channels: grpcio's threads have stayed behind."""
    return _opened_by in (None, os.getpid())


def open_channel(address: str, tls: Tls | None, *, blocking: bool = False) -> Any:
    """It connects when it is used. Those to the same address share their connection."""
    global _opened_by
    # Otherwise grpcio starts threads in forked processes, which can crash them.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    _opened_by = os.getpid()
    kind = grpc if blocking else grpc.aio
    if tls is None:
        return kind.insecure_channel(address, _CHANNEL_OPTIONS)
    credentials = grpc.ssl_channel_credentials(tls.authorities, tls.key, tls.certificate)
    return kind.secure_channel(address, credentials, _CHANNEL_OPTIONS)
