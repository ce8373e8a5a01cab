"""The broker that a process uses: its own, or that of the process which it was forked from.

Celery forks when a worker is connected already, to put a process in place of another one, perhaps for each task. Dwell's client
would start a helper for each of them: it costs less to publish through the parent.
"""

from __future__ import annotations

import os
import threading
from multiprocessing.managers import BaseManager
from typing import Any, NamedTuple, cast

from billiard.process import current_process

from dwell.wire.channels import can_open
from dwell_celery.address import Address
from dwell_celery.broker import Broker

_brokers: dict[tuple[int, Address], Broker] = {}
"""By process, too. What it inherits it must keep, for gRPC does not survive its end there either."""


_connecting = threading.Lock()


class _Offer(NamedTuple):
    process: int
    address: Any
    key: bytes


_offer: _Offer | None = None
"""Where forked processes find the brokers of the one that can connect."""


class _Manager(BaseManager):
    """Calls the methods of a broker from another process, at some 0.1 ms for each call."""


def broker_at(address: Address) -> Broker:
    """One for all connections of the process to a cluster."""
    key = (os.getpid(), address)
    if key not in _brokers:
        with _connecting:
            if key not in _brokers:
                _brokers[key] = _connect(address)
    return _brokers[key]


def _connect(address: Address) -> Broker:
    # Only the processes of a pool: another one may outlive its parent, as a daemon does.
    if _offer and not can_open() and current_process().name != "MainProcess":
        manager = _Manager(_offer.address, _offer.key)
        manager.connect()
        return cast(Broker, manager.broker(address))  # type: ignore[attr-defined]
    return Broker(address)


def _offer_brokers() -> None:
    """Before a fork, if the process is connected itself."""
    global _offer
    process = os.getpid()
    is_connected = any(owner == process and isinstance(broker, Broker) for (owner, _), broker in _brokers.items())
    if not is_connected or (_offer and _offer.process == process):
        return
    key = os.urandom(32)
    server: Any = _Manager(authkey=key).get_server()
    threading.Thread(target=server.serve_forever, name="dwell forked", daemon=True).start()
    _offer = _Offer(process, server.address, key)


def _unlock() -> None:
    """In a forked process: the thread that had the lock is not there."""
    global _connecting
    _connecting = threading.Lock()


_Manager.register("broker", broker_at)
os.register_at_fork(before=_offer_brokers, after_in_child=_unlock)
