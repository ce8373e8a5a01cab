"""The transport's interface to Dwell. It uses only picklable values, so that other processes can call it."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Mapping
from typing import Any, Literal, TypeAlias

import dwell
from dwell.blocking.loop import LOOP
from dwell_celery.address import Address
from dwell_celery.envelope import Delivery, OutgoingMessage, ScheduleSpec, delivery, options

Disposition: TypeAlias = Literal["ack", "nack", "reject", "requeue"]
"""The action to take on a delivered message. Unlike "nack", "requeue" does not count as a delivery attempt."""


_DECLARATION_CACHE_S = 1.0
"""The lifetime of a cached queue declaration, in seconds.

The cache is needed because Celery's `rpc://` result backend redeclares its queue for every task.
"""

_BACKLOG, _LINGER_S = 16, 0.005
"""Acknowledgements are batched for up to `_LINGER_S` seconds when at least `_BACKLOG` messages are unsettled.

Batching helps because sending a request takes longer than running a small task. The wait is no longer than Python's
thread switch interval, which can delay the sending thread anyway.
"""


class Broker:
    """A thread-safe client, shared within a process by all connections to the same cluster.

    Its methods raise exceptions from the `dwell` package.
    """

    def __init__(self, address: Address) -> None:
        self._address = address
        self._client = dwell.connect(*address.servers, **dict(address.options))
        self._numbers = itertools.count(1)
        self._consumers: dict[int, dwell.Consumer] = {}
        # For each queue, the settings it was last declared with and the monotonic time of that declaration.
        self._declared: dict[str, tuple[dwell.QueueSettings, float]] = {}
        # Maps each unsettled delivery tag to its consumer number and message. The number is 0 for messages from
        # `fetch`.
        self._held: dict[int, tuple[int, dwell.Message]] = {}

    def check(self, timeout_s: float) -> None:
        """Checks that a node responds within `timeout_s`."""
        brief: dict[str, Any] = dict(self._address.options) | {"timeout": timeout_s}
        with (
            dwell.connect(*self._address.servers, **brief) as client,
            contextlib.suppress(dwell.NotFound, dwell.PermissionDenied),
        ):
            client.queue("celery").describe()

    # Queues and exchanges

    def declare_queue(self, name: str, settings: dwell.QueueSettings) -> None:
        """Declares a queue. If `settings` is empty, an existing queue is accepted with its current settings."""
        now = time.monotonic()
        declared, declared_at = self._declared.get(name, (None, 0.0))
        if declared == settings and now < declared_at + _DECLARATION_CACHE_S:
            return
        try:
            self._client.queue(name).declare(**settings)
        except dwell.AlreadyExists:
            if settings:
                raise
        self._declared[name] = (settings, now)

    def count(self, queue: str) -> tuple[int, int]:
        """Returns the number of ready messages and the number of consumers."""
        info = self._client.queue(queue).describe()
        return info.ready, info.consumers

    def delete_queue(self, name: str, if_unused: bool, if_empty: bool) -> int:
        """Deletes a queue and returns the number of messages deleted."""
        self._declared.pop(name, None)
        with contextlib.suppress(dwell.NotFound):
            return self._client.queue(name).delete(if_unused=if_unused, if_empty=if_empty)
        return 0

    def purge(self, queue: str) -> int:
        """Recalls all ready and scheduled messages and returns their count."""
        return self._client.queue(queue).recall_matching(everything=True).mutated

    def declare_exchange(self, name: str, kind: Any, alternate: str) -> None:
        """See `dwell.Exchange.declare`."""
        self._client.exchange(name).declare(kind, alternate=alternate)

    def delete_exchange(self, name: str, if_unused: bool) -> None:
        """Deletes an exchange if it exists."""
        with contextlib.suppress(dwell.NotFound):
            self._client.exchange(name).delete(if_unused=if_unused)

    def bind(self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool) -> None:
        """See `dwell.Exchange.bind`."""
        self._client.exchange(exchange).bind(queue, key, headers=headers, match_any=match_any)

    def unbind(self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool) -> None:
        """See `dwell.Exchange.unbind`."""
        self._client.exchange(exchange).unbind(queue, key, headers=headers, match_any=match_any)

    # Messages

    def publish(self, exchange: str, key: str, outgoing: OutgoingMessage, mandatory: bool) -> None:
        """Publishes a message and waits until it is stored.

        A missing queue is an error only for tasks and mandatory messages. Other messages, such as results for a caller
        that has exited, are dropped.
        """
        if exchange:
            self._client.exchange(exchange).publish(outgoing.body, key, mandatory=mandatory, **options(outgoing))
            return
        try:
            self._client.queue(key).publish(outgoing.body, **options(outgoing))
        except dwell.NotFound:
            if mandatory or outgoing.is_task:
                raise

    def sync_schedules(self, prefix: str, specs: Mapping[str, ScheduleSpec]) -> None:
        """Declares the schedules in `specs` and deletes all others whose names start with `prefix`.

        Unchanged schedules keep running.
        """
        for name, spec in specs.items():
            more = options(spec.outgoing)
            if spec.delay_s:
                more["delay"] = spec.delay_s
            schedule = self._client.schedule(name)
            schedule.declare(spec.when, spec.key, spec.outgoing.body, exchange=spec.exchange, replace=True, **more)
        for info in list(self._client.schedules(prefix)):
            if info.name not in specs:
                with contextlib.suppress(dwell.NotFound):
                    self._client.schedule(info.name).delete()

    def deliver_now(self, queue: str, id: str) -> None:
        """Makes a scheduled message ready immediately."""
        with contextlib.suppress(dwell.NotFound):
            self._client.queue(queue).reschedule(id=id, delay=0)

    def recall_if_no_consumers(self, queue: str, ids: list[str]) -> None:
        """Recalls messages by ID, unless the queue has consumers or the user lacks the recall permission."""
        with contextlib.suppress(dwell.NotFound, dwell.PermissionDenied):
            info = self._client.queue(queue).describe()
            if not info.consumers and (info.scheduled or info.ready):
                for task in ids:
                    self._client.queue(queue).recall(id=task)

    def fetch(self, queue: str) -> Delivery | None:
        """Returns the next ready message, or None if there is none."""
        message = self._client.queue(queue).receive()
        return self._track(0, message) if message else None

    def consume(self, queue: str, prefetch: int, session_timeout: Any) -> int:
        """Starts a consumer and returns a number that identifies it in later calls."""
        number = next(self._numbers)
        consumer = self._client.queue(queue).consume(prefetch=prefetch, session_timeout=session_timeout)
        self._consumers[number] = consumer.__enter__()
        return number

    def next(self, consumer: int) -> Delivery | None:
        """Waits for a consumer's next message.

        Returns None if the consumer was stopped. If the consumer failed, raises the error that caused the failure.
        """
        message = self._consumers[consumer].next()
        return self._track(consumer, message) if message else None

    def stop(self, consumer: int) -> None:
        """Stops deliveries to a consumer. Messages already delivered can still be settled."""
        self._consumers[consumer].stop()

    def close(self, consumer: int) -> None:
        """Closes a consumer and requeues its messages without counting a delivery attempt."""
        # Clear the declaration cache, because closing the consumer may delete an auto-delete queue.
        self._declared.clear()
        self._consumers.pop(consumer).close()
        for tag in [tag for tag, (holder, _) in list(self._held.items()) if holder == consumer]:
            self._held.pop(tag, None)

    def settle(self, tag: int, disposition: Disposition) -> None:
        """Sends an ack, nack or reject without waiting. If the request is lost, the message is redelivered."""
        _, message = self._held.pop(tag, (0, None))
        if message is None:
            return
        match disposition:
            case "ack":
                LOOP.call_soon(message._inner.auto_settle, None, _LINGER_S if len(self._held) >= _BACKLOG else 0)
            case "nack":
                message.__exit__(dwell.Retry, dwell.Retry(), None)
            case "reject":
                message.__exit__(dwell.Reject, dwell.Reject("rejected by a Celery worker"), None)
            case "requeue":
                message.__exit__(GeneratorExit, GeneratorExit(), None)

    def _track(self, consumer: int, message: dwell.Message) -> Delivery:
        tag = next(self._numbers)
        self._held[tag] = (consumer, message)
        return delivery(tag, message)
