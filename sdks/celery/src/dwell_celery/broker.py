"""The transport's interface to Dwell. Unless noted, it uses picklable values, so that other processes can call it."""

import contextlib
import itertools
import logging
import time
from collections.abc import Mapping
from typing import Any, Literal

import dwell
from dwell import aio
from dwell.blocking.loop import LOOP
from dwell_celery import revocation_log
from dwell_celery.address import Address
from dwell_celery.arguments import Declaration
from dwell_celery.envelope import Delivery, OutgoingMessage, ScheduleSpec, delivery, options
from dwell_celery.recall import RecalledTask, Selection, recall_tasks

type Disposition = Literal["ack", "nack", "reject", "requeue"]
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

    Its methods raise exceptions from the `dwell` package. A `timeout_s` of None selects the client's `timeout`.
    """

    def __init__(self, address: Address) -> None:
        self._address = address
        self._client = dwell.connect(*address.servers, **dict(address.options))
        self._clients_by_timeout: dict[float, dwell.Client] = {}
        self._numbers = itertools.count(1)
        self._consumers: dict[int, dwell.Consumer] = {}
        # For each queue, the settings it was last declared with and the monotonic time of that declaration.
        self._declared: dict[str, tuple[Declaration, float]] = {}
        # Maps each unsettled delivery tag to its consumer number and message. The number is 0 for messages from
        # `fetch`.
        self._held: dict[int, tuple[int, dwell.Message]] = {}

    def check(self, timeout_s: float) -> None:
        """Checks that a node responds within `timeout_s`."""
        with self._connect(timeout_s) as client, contextlib.suppress(dwell.NotFound, dwell.PermissionDenied):
            client.queue("celery").describe()

    def _connect(self, timeout_s: float) -> dwell.Client:
        arguments: dict[str, Any] = dict(self._address.options) | {"timeout": timeout_s}
        return dwell.connect(*self._address.servers, **arguments)

    def _within(self, timeout_s: float | None) -> dwell.Client:
        """Returns a client with the given timeout. Abandoning a call instead would let it take effect much later."""
        if timeout_s is None:
            return self._client
        # Rounding bounds the number of clients if the application computes its timeouts.
        rounded_s = max(round(float(f"{timeout_s:.2g}"), 1), 0.1)
        clients = self._clients_by_timeout
        return clients.get(rounded_s) or clients.setdefault(rounded_s, self._connect(rounded_s))

    # Queues and exchanges

    def declare_queue(self, name: str, settings: Declaration, timeout_s: float | None) -> None:
        """Declares a queue. If `settings` is empty, an existing queue is accepted with its current settings."""
        now = time.monotonic()
        declared, declared_at = self._declared.get(name, (None, 0.0))
        if declared == settings and now < declared_at + _DECLARATION_CACHE_S:
            return
        try:
            self._within(timeout_s).queue(name).declare(**settings)
        except dwell.DwellError as error:
            if settings or error.reason not in ("QUEUE_CONFLICT", "SETTING_IMMUTABLE"):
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
        return self._client.queue(queue).recall_matching(all=True).mutated

    def declare_exchange(self, name: str, kind: Any, alternate: str, timeout_s: float | None) -> None:
        """See `dwell.Exchange.declare`."""
        self._within(timeout_s).exchange(name).declare(kind, alternate=alternate)

    def delete_exchange(self, name: str, if_unused: bool) -> None:
        """Deletes an exchange if it exists."""
        with contextlib.suppress(dwell.NotFound):
            self._client.exchange(name).delete(if_unused=if_unused)

    def bind(
        self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool, timeout_s: float | None
    ) -> None:
        """See `dwell.Exchange.bind`."""
        self._within(timeout_s).exchange(exchange).bind(queue, key, headers=headers, match_any=match_any)

    def unbind(self, exchange: str, queue: str, key: str, headers: Mapping[str, str], match_any: bool) -> None:
        """See `dwell.Exchange.unbind`."""
        self._client.exchange(exchange).unbind(queue, key, headers=headers, match_any=match_any)

    # Messages

    def publish(
        self, exchange: str, key: str, outgoing: OutgoingMessage, mandatory: bool, timeout_s: float | None
    ) -> None:
        """Publishes a message and waits until it is stored.

        A missing queue is an error only for tasks and mandatory messages. Other messages, such as results for a caller
        that has exited, are dropped.
        """
        client = self._within(timeout_s)
        if exchange:
            client.exchange(exchange).publish(outgoing.body, key, mandatory=mandatory, **options(outgoing))
            return
        try:
            client.queue(key).publish(outgoing.body, **options(outgoing))
        except dwell.NotFound:
            if mandatory or outgoing.is_task:
                raise

    def declare_schedule(self, name: str, spec: ScheduleSpec) -> None:
        """Creates or updates a schedule. An unchanged schedule keeps running.

        Beat's entries have no versions, so a changed entry gets the next one.
        """
        more = options(spec.outgoing)
        if spec.delay_s:
            more["delay"] = spec.delay_s
        schedule = self._client.schedule(name)
        try:
            version = schedule.describe().version
        except dwell.NotFound:
            version = 0

        body = spec.outgoing.body
        try:
            schedule.declare(spec.when, spec.key, body, exchange=spec.exchange, version=version, **more)
        except dwell.AlreadyExists:
            schedule.declare(spec.when, spec.key, body, exchange=spec.exchange, version=version + 1, **more)

    def prune_schedules(self, prefix: str, keep: set[str]) -> None:
        """Deletes the schedules whose names start with `prefix`, except those in `keep`."""
        for info in list(self._client.schedules(prefix)):
            if info.name not in keep:
                with contextlib.suppress(dwell.NotFound):
                    self._client.schedule(info.name).delete()

    def nonempty_queues(self) -> list[str]:
        """Returns the names of the queues that have messages in any state, except revocations."""
        queues = (info for info in self._client.queues() if info.name != revocation_log.QUEUE)
        return [
            info.name for info in queues if info.scheduled or info.ready or info.leased or info.failed or info.retained
        ]

    def recall_tasks(self, queue: str, selection: Selection) -> list[RecalledTask]:
        """See `dwell_celery.recall.recall_tasks`."""
        return recall_tasks(self._client, queue, selection)

    def store_revocation(self, selection: Selection) -> None:
        """See `dwell_celery.revocation_log.append`."""
        revocation_log.append(self._client, selection)

    def revocations(self) -> Selection:
        """See `dwell_celery.revocation_log.read`."""
        return revocation_log.read(self._client)

    def fetch(self, queue: str) -> Delivery | None:
        """Returns the next ready message, or None if there is none."""
        message = self._client.queue(queue).receive()
        return self.track(0, message) if message else None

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
        return self.track(consumer, message) if message else None

    def stream(self, consumer: int) -> aio.Consumer:
        """Returns a consumer for use on the client's event loop. Not available to other processes."""
        return self._consumers[consumer]._inner

    def stop(self, consumer: int) -> None:
        """Stops deliveries to a consumer. Messages already delivered can still be settled."""
        self._consumers[consumer].stop()

    def close(self, consumer: int) -> None:
        """Closes a consumer and requeues its messages without counting a delivery attempt."""
        # Clear the declaration cache, because closing the consumer may delete an auto-delete queue.
        self._declared.clear()
        try:
            self._consumers.pop(consumer).close()
        except dwell.OutcomeUnknown as error:
            # Raising would keep kombu from closing the connection's other consumers.
            logging.getLogger("dwell").warning("%s", error)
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
                # `dwell.Retry` would add a delay that kombu does not expect.
                message.__exit__(Exception, Exception("requeued by a Celery worker"), None)
            case "reject":
                message.__exit__(dwell.Reject, dwell.Reject("rejected by a Celery worker"), None)
            case "requeue":
                message.__exit__(GeneratorExit, GeneratorExit(), None)

    def track(self, consumer: int, message: dwell.Message) -> Delivery:
        """Assigns a delivery tag to a message. Not available to other processes."""
        tag = next(self._numbers)
        self._held[tag] = (consumer, message)
        return delivery(tag, message)
