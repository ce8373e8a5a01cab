"""Distribution of a worker's free pool slots among its queues.

Celery gets a task only when the pool can start it. Until then, the task stays in the client's prefetch buffer, where
the broker can revoke it. If the queue delivers on demand, the task stays in the broker, so that the queue's limits
apply to task starts.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import dwell
from dwell import aio
from dwell.blocking.loop import LOOP
from dwell_celery.slots import Slots

_RESERVATION_S = 0.1
"""The minimum time for which a request to the broker reserves a slot. Prefetched tasks would otherwise win."""
_COOLDOWN_S = 1.0
"""The time, per queue of the worker, for which a queue reserves no slot after an unanswered request.

This bounds the share of the pool's time that empty or rate-limited queues can waste.
"""
_RECHECK_S = 1.0
"""The interval between checks for changes that are not announced, such as `pool_grow`."""


@dataclass(eq=False, slots=True)
class Feed:
    """A worker's consumer of one queue."""

    consumer: aio.Consumer
    deliver: Callable[[dwell.Message], None]
    """A callback that claims a slot for the message and passes it to Celery."""
    fail: Callable[[Exception], None]
    requests: set[asyncio.Task[None]] = field(default_factory=set)
    """The pending calls of `consumer.next`. In on-demand mode, the client requests one message for each."""
    reservations: deque[float] = field(default_factory=deque)
    """The monotonic end time of each slot reservation, oldest first."""
    cooldown_until: float = 0.0


class Dispatcher:
    """A round-robin scheduler for one worker's queues. It runs on the client's event loop."""

    def __init__(self, worker: Any) -> None:
        self.slots = Slots(worker, lambda: LOOP.call_soon(self._dispatch, None))
        self._feeds: deque[Feed] = deque()
        self._timer: asyncio.TimerHandle | None = None

    async def add(self, feed: Feed) -> None:
        """Starts taking tasks from `feed`."""
        self._feeds.append(feed)
        self._dispatch()

    async def remove(self, feed: Feed) -> None:
        """Stops taking tasks from `feed`."""
        if feed in self._feeds:
            self._feeds.remove(feed)
        self._set_requests(feed, 0)
        self._dispatch()

    def _dispatch(self, _: None = None) -> None:
        if self._timer:
            self._timer.cancel()
        if not self._feeds:
            return
        now = time.monotonic()
        self._expire_reservations(now)
        spare = self.slots.free() - sum(len(feed.reservations) for feed in self._feeds)
        while spare > 0 and self._assign_slot(spare, now):
            spare -= 1
        # The remaining slots go to whichever queue delivers first.
        for feed in self._feeds:
            wanted = max(spare + len(feed.reservations), 0)
            self._set_requests(feed, wanted if feed.consumer.on_demand else min(wanted, 1))
        wake_at = min((feed.reservations[0] for feed in self._feeds if feed.reservations), default=now + _RECHECK_S)
        self._timer = asyncio.get_running_loop().call_later(wake_at - now, self._dispatch)

    def _expire_reservations(self, now: float) -> None:
        for feed in self._feeds:
            while feed.reservations and feed.reservations[0] <= now:
                feed.reservations.popleft()
                feed.cooldown_until = now + _COOLDOWN_S * len(self._feeds)

    def _assign_slot(self, spare: int, now: float) -> bool:
        """Gives one of the `spare` slots to the next queue that can use it. Returns False if there is no such queue."""
        for _ in range(len(self._feeds)):
            feed = self._feeds[0]
            self._feeds.rotate(-1)
            if not feed.consumer.on_demand:
                if message := feed.consumer.next_nowait():
                    feed.deliver(dwell.Message(message))
                    return True
            elif now >= feed.cooldown_until and len(feed.requests) < spare + len(feed.reservations):
                # The client extends the time if round trips to the broker are slow.
                feed.reservations.append(feed.consumer._subscription.deadline(_RESERVATION_S))
                return True
        return False

    def _set_requests(self, feed: Feed, count: int) -> None:
        while len(feed.requests) > count:
            feed.requests.pop().cancel()
        while len(feed.requests) < count:
            feed.requests.add(asyncio.create_task(self._receive(feed)))

    async def _receive(self, feed: Feed) -> None:
        try:
            message = await feed.consumer.next()
        except Exception as error:
            feed.fail(error)
            message = None
        feed.requests -= {asyncio.current_task()}
        if message is None:
            await self.remove(feed)
            return
        if feed.reservations:
            feed.reservations.popleft()
        feed.cooldown_until = 0.0
        feed.deliver(dwell.Message(message))
        # Dispatch without yielding, so that competing requests are cancelled before they take the same slot.
        self._dispatch()
