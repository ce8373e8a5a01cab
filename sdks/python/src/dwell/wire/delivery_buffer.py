"""The handoff of deliveries from a consumer stream to waiting tasks and threads."""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Callable, Iterator
from queue import Empty, SimpleQueue

from dwell.forks import leak
from dwell.wire.leased import LeasedDelivery


class DeliveryBuffer:
    """The deliveries that the application has not taken yet, and the callers that are waiting for one.

    The buffer relies on atomic `deque` and `set` operations. A lock could deadlock, because a signal handler may stop
    the consumer at any time. `on_change` is called, on any thread, when a caller starts or stops waiting or takes a
    delivery.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        self.started = 0
        """The token of the newest delivery that the application has taken."""
        self.closed = False
        self._on_change = on_change
        self._deliveries: deque[LeasedDelivery] = deque()
        self._waiters: set[Callable[[], None]] = set()
        self._reservations: set[object] = set()
        self._free_slots = 0
        self._valid_until = 0.0

    @property
    def shortfall(self) -> int:
        """The number of further deliveries that could start now. Negative if the buffer has a surplus."""
        # A thread stops waiting before it takes a delivery, so reading in this order never overestimates.
        buffered = len(self._deliveries)
        return max(len(self._waiters), self._free_slots) - buffered

    @property
    def surplus(self) -> int:
        """The number of deliveries that no caller is about to take. Negative if callers are waiting for more."""
        return min(-self.shortfall, len(self._deliveries) - len(self._reservations))

    @contextlib.contextmanager
    def reserve(self) -> Iterator[None]:
        """Excludes one delivery from `surplus`, because a thread can be preempted between `wait_blocking` and `take`.

        Returning the delivery in that interval would waste a token of the queue's rate limit.
        """
        reservation = object()
        try:
            self._reservations.add(reservation)
            yield
        finally:
            self._reservations.discard(reservation)
            self._on_change()

    def set_free_slots(self, count: int) -> None:
        """Sets the number of idle handlers of a worker, which waits once on behalf of all of them."""
        self._free_slots = count
        self._on_change()

    def put(self, leased: LeasedDelivery) -> None:
        """Appends a delivery. Waiting callers are woken by the next `renew`."""
        self._deliveries.append(leased)

    def renew(self, valid_until: float) -> None:
        """Allows deliveries to be taken until the given `time.monotonic` value."""
        self._valid_until = valid_until
        if self._deliveries:
            self._wake()

    def suspend(self) -> None:
        """Withholds all deliveries until the next `renew`."""
        self._valid_until = 0.0

    def take(self) -> LeasedDelivery | None:
        """Returns the oldest delivery that is still leased, or None if none is available. Thread-safe."""
        while self._is_available():
            try:
                leased = self._deliveries.popleft()
            except IndexError:  # Another thread took the last delivery.
                break
            self._on_change()
            if leased.cancel_reason is None:
                self.started = max(self.started, leased.delivery.token)
                return leased
        return None

    def drain(self, count: int | None = None) -> list[LeasedDelivery]:
        """Removes the newest `count` deliveries (by default, all) without marking them as started."""
        drained: list[LeasedDelivery] = []
        with contextlib.suppress(IndexError):
            while count is None or len(drained) < count:
                drained.append(self._deliveries.pop())
        return drained[::-1]

    def discard(self, leased: LeasedDelivery) -> None:
        """Removes a cancelled delivery, so that revoked messages do not accumulate behind a stuck handler."""
        with contextlib.suppress(ValueError):
            self._deliveries.remove(leased)

    async def wait(self, timeout_s: float | None) -> None:
        """Waits until a delivery may be available, the buffer is closed or the timeout expires."""
        woken = asyncio.Event()
        with self._waiting(woken.set), contextlib.suppress(TimeoutError):
            await asyncio.wait_for(woken.wait(), timeout_s)

    def wait_blocking(self, timeout_s: float) -> None:
        """Blocks like `wait`. Must not be called on the event loop thread."""
        woken: SimpleQueue[None] = SimpleQueue()
        with self._waiting(lambda: woken.put(None)), contextlib.suppress(Empty):
            woken.get(timeout=max(timeout_s, 0))

    def close(self) -> None:
        """Ends all current and future waits."""
        self.closed = True
        self._wake()

    def reset_after_fork(self) -> None:
        """Closes the buffer in a forked child without waking the parent's tasks and threads."""
        leak(self._waiters)
        self._waiters = set()
        self._deliveries.clear()
        self.closed = True

    def _is_available(self) -> bool:
        return bool(self._deliveries) and time.monotonic() < self._valid_until

    @contextlib.contextmanager
    def _waiting(self, wake: Callable[[], None]) -> Iterator[None]:
        try:
            self._waiters.add(wake)
            self._on_change()
            if self.closed or self._is_available():
                wake()
            yield
        finally:
            self._waiters.discard(wake)
            self._on_change()

    def _wake(self) -> None:
        for wake in self._waiters.copy():
            wake()
