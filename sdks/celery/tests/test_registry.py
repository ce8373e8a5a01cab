import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from dwell_celery.address import Address
from dwell_celery.registry import get_broker

if TYPE_CHECKING:
    from dwell.testing import DevServer


def test_concurrent_connects_share_a_broker(dwell_server: DevServer) -> None:
    address, together = Address(tuple(dwell_server.processes), ()), threading.Barrier(8)

    def connect(_: int) -> int:
        together.wait()
        return id(get_broker(address))

    with ThreadPoolExecutor(8) as threads:
        assert len(set(threads.map(connect, range(8)))) == 1
