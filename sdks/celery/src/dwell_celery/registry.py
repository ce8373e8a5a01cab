"""The per-process registry of brokers. Forked pool processes use a proxy for their parent's broker.

A Celery worker forks new pool processes while it is connected, possibly after every task. These processes publish
through the parent, because each of them would otherwise have to start a helper process to open its own connection.
"""

import os
import threading
from multiprocessing.managers import BaseManager
from typing import Any, NamedTuple, cast

from billiard.process import current_process

from dwell.wire.channels import can_open
from dwell_celery.address import Address
from dwell_celery.broker import Broker

_brokers: dict[tuple[int, Address], Broker] = {}
"""Brokers by process ID and address.

A forked process must keep the entries that it inherits, because destroying gRPC objects after a fork is unsafe.
"""


_connecting = threading.Lock()


class _ProxyEndpoint(NamedTuple):
    process: int
    address: Any
    key: bytes


_proxy_endpoint: _ProxyEndpoint | None = None
"""The endpoint through which forked processes call the parent process's `Broker` objects."""


class _Manager(BaseManager):
    """A manager that proxies broker calls between processes. Proxying takes about 0.1 ms per call."""


def get_broker(address: Address) -> Broker:
    """Returns this process's shared broker for `address`, creating it if necessary."""
    key = (os.getpid(), address)
    if key not in _brokers:
        with _connecting:
            if key not in _brokers:
                _brokers[key] = _connect(address)
    return _brokers[key]


def _connect(address: Address) -> Broker:
    # Only Celery pool processes use the parent's broker, because other child processes, such as daemons, may outlive
    # their parent.
    if _proxy_endpoint and not can_open() and current_process().name != "MainProcess":
        manager = _Manager(_proxy_endpoint.address, _proxy_endpoint.key)
        manager.connect()
        return cast(Broker, manager.broker(address))  # type: ignore[attr-defined]
    return Broker(address)


def _serve_proxies() -> None:
    """Starts the proxy server before a fork, if this process owns a `Broker` that child processes can share."""
    global _proxy_endpoint
    process = os.getpid()
    is_connected = any(owner == process and isinstance(broker, Broker) for (owner, _), broker in _brokers.items())
    if not is_connected or (_proxy_endpoint and _proxy_endpoint.process == process):
        return
    key = os.urandom(32)
    server: Any = _Manager(authkey=key).get_server()
    threading.Thread(target=server.serve_forever, name="dwell forked", daemon=True).start()
    _proxy_endpoint = _ProxyEndpoint(process, server.address, key)


def _reset_lock() -> None:
    """Replaces the lock after a fork, because the thread that held it does not exist in the child."""
    global _connecting
    _connecting = threading.Lock()


_Manager.register("broker", get_broker)
os.register_at_fork(before=_serve_proxies, after_in_child=_reset_lock)
