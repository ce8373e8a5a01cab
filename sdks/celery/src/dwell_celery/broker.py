"""What the transport asks of Dwell, in plain values: so it can be asked from another process, too."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Mapping
from typing import Any, Literal, TypeAlias

import dwell
from dwell.blocking.loop import LOOP
from dwell_celery.address import Address
from dwell_celery.envelope import Delivery, Letter, Plan, delivery, options

Ending: TypeAlias = Literal["done", "again", "never", "untried"]
"""How a message is settled: acknowledged; returned; rejected; returned as if it had never been delivered."""


_DECLARED_S = 1.0
"""With `rpc://` Celery declares the queue of its results again for each task: for so long that is taken as known."""

_BACKLOG, _GATHER_S = 16, 0.005
"""A request costs more than a small task. So while so many messages are here, acknowledgements gather for so long: no longer
than Python may let the thread wait that sends them."""


class Broker:
    """One for all of a process's connections to a cluster, and for all threads. Errors: those of `dwell`."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._client = dwell.connect(*address.servers, **dict(address.options))
        self._numbers = itertools.count(1)
        self._consumers: dict[int, dwell.Consumer] = {}
        # Settings and times (monotonic) of declarations.
        self._declared: dict[str, tuple[dwell.QueueSettings, float]] = {}
        # Messages that somebody has, by their tags, each with the number of its consumer; 0: it was fetched.
        self._held: dict[int, tuple[int, dwell.Message]] = {}

    def check(self, timeout_s: float) -> None:
        """Returns if a node serves within this time."""
        brief: dict[str, Any] = dict(self._address.options) | {"timeout": timeout_s}
        with (
            dwell.connect(*self._address.servers, **brief) as client,
            contextlib.suppress(dwell.NotFound, dwell.PermissionDenied),
        ):
            client.queue("celery").describe()

    # Queues and exchanges

    def declare_queue(self, name: str, settings: dwell.QueueSettings) -> None:
        """A queue that is there keeps its settings, if none are asked for: they may have been made with care."""
        now = time.monotonic()
        declared, declared_at = self._declared.get(name, (None, 0.0))
        if declared == settings and now < declared_at + _DECLARED_S:
            return
        try:
            self._client.queue(name).declare(**settings)
        except dwell.AlreadyExists:
            if settings:
                raise
        self._declared[name] = (settings, now)

    def count(self, queue: str) -> tuple[int, int]:
        """Messages that wait for a consumer, and consumers."""
        info = self._client.queue(queue).describe()
        return info.ready, info.consumers

    def delete_queue(self, name: str, if_unused: bool, if_empty: bool) -> int:
        """Says how many messages went with it."""
        self._declared.pop(name, None)
        with contextlib.suppress(dwell.NotFound):
            return self._client.queue(name).delete(if_unused=if_unused, if_empty=if_empty)
        return 0

    def purge(self, queue: str) -> int:
        """Withdraws all that nobody works on, also what waits for its time. Says how many."""
        return self._client.queue(queue).recall_matching(everything=True).revised

    def declare_exchange(self, name: str, kind: Any, alternate: str) -> None:
        """See `dwell.Exchange.declare`."""
        self._client.exchange(name).declare(kind, alternate=alternate)

    def delete_exchange(self, name: str, if_unused: bool) -> None:
        """One that is not there is no error."""
        with contextlib.suppress(dwell.NotFound):
            self._client.exchange(name).delete(if_unused=if_unused)

    def bind(self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool) -> None:
        """See `dwell.Exchange.bind`."""
        self._client.exchange(exchange).bind(queue, key, headers=headers, match_any=match_any)

    def unbind(self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool) -> None:
        """See `dwell.Exchange.unbind`."""
        self._client.exchange(exchange).unbind(queue, key, headers=headers, match_any=match_any)

    # Messages

    def publish(self, exchange: str, key: str, letter: Letter, mandatory: bool) -> None:
        """Returns when it is stored. A result for somebody who has gone is dropped; a task without a queue is not."""
        if exchange:
            self._client.exchange(exchange).publish(letter.body, key, mandatory=mandatory, **options(letter))
            return
        try:
            self._client.queue(key).publish(letter.body, **options(letter))
        except dwell.NotFound:
            if mandatory or letter.is_task:
                raise

    def keep_schedules(self, prefix: str, plans: Mapping[str, Plan]) -> None:
        """Declares these, and deletes all others whose names begin so. One that is the same as before goes on."""
        for name, plan in plans.items():
            more = options(plan.letter)
            if plan.delay_s:
                more["delay"] = plan.delay_s
            schedule = self._client.schedule(name)
            schedule.declare(plan.when, plan.key, plan.letter.body, exchange=plan.exchange, replace=True, **more)
        for info in list(self._client.schedules(prefix)):
            if info.name not in plans:
                with contextlib.suppress(dwell.NotFound):
                    self._client.schedule(info.name).delete()

    def hasten(self, queue: str, id: str) -> None:
        """A message that waits for its time is ready now."""
        with contextlib.suppress(dwell.NotFound):
            self._client.queue(queue).reschedule(id=id, delay=0)

    def recall_unheard(self, queue: str, ids: list[str]) -> None:
        """Withdraws messages of a queue that has no consumer, if this user may."""
        with contextlib.suppress(dwell.NotFound, dwell.PermissionDenied):
            info = self._client.queue(queue).describe()
            if not info.consumers and (info.scheduled or info.ready):
                for task in ids:
                    self._client.queue(queue).recall(id=task)

    def fetch(self, queue: str) -> Delivery | None:
        """One message, if one is ready."""
        message = self._client.queue(queue).receive()
        return self._hold(0, message) if message else None

    def consume(self, queue: str, prefetch: int, session_timeout: Any) -> int:
        """The number of a new consumer."""
        number = next(self._numbers)
        consumer = self._client.queue(queue).consume(prefetch=prefetch, session_timeout=session_timeout)
        self._consumers[number] = consumer.__enter__()
        return number

    def next(self, consumer: int) -> Delivery | None:
        """Waits for its next message; None: it was stopped. Errors: what ended it."""
        message = self._consumers[consumer].next()
        return self._hold(consumer, message) if message else None

    def stop(self, consumer: int) -> None:
        """Nothing more comes. What came can still be settled."""
        self._consumers[consumer].stop()

    def close(self, consumer: int) -> None:
        """Gives back all that it holds, untried."""
        # Its queue may go with it.
        self._declared.clear()
        self._consumers.pop(consumer).close()
        for tag in [tag for tag, (holder, _) in list(self._held.items()) if holder == consumer]:
            self._held.pop(tag, None)

    def settle(self, tag: int, ending: Ending) -> None:
        """Does not wait until that has arrived: if it does not, the message comes again."""
        _, message = self._held.pop(tag, (0, None))
        if message is None:
            return
        match ending:
            case "done":
                LOOP.tell(message._behind.conclude, None, _GATHER_S if len(self._held) >= _BACKLOG else 0)
            case "again":
                message.__exit__(dwell.Retry, dwell.Retry(), None)
            case "never":
                message.__exit__(dwell.Reject, dwell.Reject("rejected by a Celery worker"), None)
            case "untried":
                message.__exit__(GeneratorExit, GeneratorExit(), None)

    def _hold(self, consumer: int, message: dwell.Message) -> Delivery:
        tag = next(self._numbers)
        self._held[tag] = (consumer, message)
        return delivery(tag, message)
