"""The kombu channel, which tracks consumers and their unsettled messages."""

import threading
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from amqp.protocol import queue_declare_ok_t
from kombu.transport import base

import dwell
from dwell.blocking.loop import LOOP
from dwell.wire.status import reword
from dwell_celery import arguments as queue_arguments
from dwell_celery import revocation_log
from dwell_celery.dispatcher import Dispatcher, Feed
from dwell_celery.envelope import Delivery, OutgoingMessage
from dwell_celery.revoke import recall_revoked
from dwell_celery.slots import Claim
from dwell_celery.timeouts import publish_timeout
from dwell_celery.workers import dispatcher_for

if TYPE_CHECKING:
    from dwell_celery.connection import Connection

_PREFETCH_MAX = 10_000


@dataclass(frozen=True, slots=True)
class _Consumer:
    number: int
    queue: str
    no_ack: bool
    callback: Callable[[Delivery], object]


class Channel(base.StdChannel):
    """An implementation of the AMQP channel methods that kombu calls."""

    def __init__(self, connection: Connection) -> None:
        self.connection: Connection | None = connection
        self.no_ack_consumers: set[str] = set()
        self._broker = connection.broker
        self._inbox = connection.inbox
        self._session_timeout = connection.session_timeout
        self._consumers: dict[str, _Consumer] = {}
        # The consumers that receive a worker's tasks, by consumer tag.
        self._feeds: dict[str, tuple[Dispatcher, Feed]] = {}
        self._cancelled: list[int] = []
        self._prefetch = 0
        # The delivery tags of unsettled messages. The dict serves as an ordered set, in delivery order.
        self._unsettled: dict[int, None] = {}

    # Queues and exchanges

    def prepare_queue_arguments(self, arguments: Mapping[str, Any] | None, **options: Any) -> Any:
        """Converts kombu's queue options to RabbitMQ queue arguments."""
        return base.to_rabbitmq_queue_arguments(arguments or {}, **options)

    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        auto_delete: bool = False,
        arguments: Mapping[str, Any] | None = None,
        **_: Any,
    ) -> queue_declare_ok_t:
        """Declares a queue. Only a `passive` declaration returns the actual message and consumer counts."""
        if passive:
            return queue_declare_ok_t(queue, *self._broker.count(queue))
        name = queue or f"celery-{uuid.uuid4()}"
        settings = queue_arguments.settings(arguments or {}, auto_delete=auto_delete)
        with publish_timeout() as timeout_s:
            try:
                self._broker.declare_queue(name, settings, timeout_s)
            except dwell.DwellError as error:
                reword(error, lambda path: queue_arguments.argument_name(arguments or {}, path))
                raise
        return queue_declare_ok_t(name, 0, 0)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> int:
        """Deletes a queue and returns the number of messages deleted."""
        return self._broker.delete_queue(queue, if_unused, if_empty)

    def queue_purge(self, queue: str, **_: Any) -> int:
        """Purges a queue and returns the number of messages removed."""
        return self._broker.purge(queue)

    def exchange_declare(
        self, exchange: str, type: str = "direct", arguments: Mapping[str, Any] | None = None, **_: Any
    ) -> None:
        """Declares an exchange. All exchanges are durable."""
        with publish_timeout() as timeout_s:
            self._broker.declare_exchange(exchange, type, (arguments or {}).get("alternate-exchange", ""), timeout_s)

    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: Any) -> None:
        """Deletes an exchange and its bindings."""
        self._broker.delete_exchange(exchange, if_unused)

    def queue_bind(
        self,
        queue: str,
        exchange: str = "",
        routing_key: str = "",
        arguments: Mapping[str, Any] | None = None,
        **_: Any,
    ) -> None:
        """Binds a queue to an exchange. Every queue is implicitly bound to the default exchange."""
        if exchange:
            with publish_timeout() as timeout_s:
                self._broker.bind(exchange, queue, routing_key or "", *_conditions(arguments), timeout_s)

    def queue_unbind(
        self,
        queue: str,
        exchange: str = "",
        routing_key: str = "",
        arguments: Mapping[str, Any] | None = None,
        **_: Any,
    ) -> None:
        """Removes the binding that was created with the same arguments."""
        if exchange:
            self._broker.unbind(exchange, queue, routing_key or "", *_conditions(arguments))

    # Publishing

    def prepare_message(
        self,
        body: bytes | str,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> OutgoingMessage:
        """Builds a message for `basic_publish`."""
        return OutgoingMessage(
            body=body.encode() if isinstance(body, str) else bytes(body),
            headers=dict(headers or {}),
            properties=dict(properties or {}),
            content_type=content_type or "",
            content_encoding=content_encoding or "",
            priority=priority or 0,
        )

    def basic_publish(
        self, message: OutgoingMessage, exchange: str = "", routing_key: str = "", mandatory: bool = False, **_: Any
    ) -> None:
        """Publishes a message and waits until it is stored."""
        recall_revoked(self._broker, exchange or "", message)
        with publish_timeout() as timeout_s:
            self._broker.publish(exchange or "", routing_key or "", message, mandatory, timeout_s)

    # Consuming

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        """Sets the per-consumer prefetch limit for consumers started after this call."""
        self._prefetch = prefetch_count

    def basic_consume(
        self,
        queue: str,
        no_ack: bool = False,
        callback: Callable[[Delivery], object] = lambda _: None,
        consumer_tag: str = "",
        **_: Any,
    ) -> str:
        """Starts a consumer and returns its tag. `drain_events` passes each message to `callback`."""
        tag = consumer_tag or uuid.uuid4().hex
        dispatcher = dispatcher_for(callback)
        if dispatcher and not self._feeds:
            # The worker has already subscribed to broadcasts, which carry any later revocation.
            revocation_log.restore(self._broker.revocations())
        prefetch = max(self._prefetch or _PREFETCH_MAX, dispatcher.slots.capacity() if dispatcher else 1)
        number = self._broker.consume(queue, min(prefetch, _PREFETCH_MAX), self._session_timeout)
        self._consumers[tag] = _Consumer(number, queue, no_ack, callback)
        if no_ack:
            self.no_ack_consumers.add(tag)
        if dispatcher:
            self._feed_worker(dispatcher, tag, number)
        else:
            threading.Thread(target=self._listen, args=(tag, number), name=f"dwell {queue}", daemon=True).start()
        return tag

    def _feed_worker(self, dispatcher: Dispatcher, tag: str, number: int) -> None:
        stream = self._broker.stream(number)

        def fail(error: Exception) -> None:
            self._inbox.put((self, tag, error))

        def deliver(message: dwell.Message) -> None:
            try:
                delivery = self._broker.track(number, message)
            except Exception as error:
                fail(error)
                return
            dispatcher.slots.claim(delivery.tag, Claim(message, keeps_lease=stream.on_demand or bool(message.group)))
            self._inbox.put((self, tag, delivery))

        feed = Feed(stream, deliver, fail)
        self._feeds[tag] = dispatcher, feed
        LOOP.run(dispatcher.add(feed))

    def _listen(self, tag: str, number: int) -> None:
        try:
            while message := self._broker.next(number):
                self._inbox.put((self, tag, message))
        except Exception as error:
            self._inbox.put((self, tag, error))

    def deliver(self, tag: str, message: Delivery | Exception) -> None:
        """Passes a message to its consumer, or requeues it if the consumer was cancelled.

        If `message` is an exception and the consumer is still active, the exception is raised.
        """
        consumer = self._consumers.get(tag)
        if isinstance(message, Exception):
            if consumer:
                raise message
            return
        dispatcher, _ = self._feeds.get(tag, (None, None))
        try:
            if consumer is None:
                self._broker.settle(message.tag, "requeue")
            elif consumer.no_ack:
                self._broker.settle(message.tag, "ack")
                consumer.callback(message)
            else:
                self._unsettled[message.tag] = None
                consumer.callback(message)
        finally:
            if dispatcher:
                dispatcher.slots.release_claim(message.tag)

    def message_to_python(self, message: Delivery) -> base.Message:
        """Converts a delivery to a kombu message."""
        return base.Message(
            body=message.body,
            channel=self,
            delivery_tag=message.tag,
            content_type=message.content_type,
            content_encoding=message.content_encoding,
            headers=message.headers,
            properties=message.properties,
            delivery_info={
                "exchange": message.exchange,
                "routing_key": message.key,
                "redelivered": message.redelivered,
            },
        )

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """Cancels a consumer. Messages already delivered can still be settled."""
        consumer = self._consumers.pop(consumer_tag, None)
        if consumer is None:
            return
        self.no_ack_consumers.discard(consumer_tag)
        if consumer_tag in self._feeds:
            dispatcher, feed = self._feeds[consumer_tag]
            LOOP.run(dispatcher.remove(feed))
        self._broker.stop(consumer.number)
        self._cancelled.append(consumer.number)
        for _channel, _tag, message in self._inbox.remove(lambda item: item[:2] == (self, consumer_tag)):
            self.deliver(consumer_tag, message)
        self._feeds.pop(consumer_tag, None)
        if not self._unsettled:
            self._close_cancelled()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Delivery | None:
        """Returns the next ready message, or None if there is none."""
        message = self._broker.fetch(queue)
        if message and no_ack:
            self._broker.settle(message.tag, "ack")
        elif message:
            self._unsettled[message.tag] = None
        return message

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """Acknowledges a message and, if `multiple` is set, all earlier messages."""
        tags = [tag for tag in list(self._unsettled) if tag <= delivery_tag] if multiple else [delivery_tag]
        for tag in tags:
            self._unsettled.pop(tag, None)
            self._broker.settle(tag, "ack")

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        """Returns a message to its queue if `requeue` is set, and dead-letters it otherwise."""
        self._unsettled.pop(delivery_tag, None)
        self._broker.settle(delivery_tag, "nack" if requeue else "reject")

    def basic_recover(self, requeue: bool = False) -> None:
        """Returns all unsettled messages to their queues without counting a delivery attempt."""
        for tag in list(self._unsettled):
            self._unsettled.pop(tag, None)
            self._broker.settle(tag, "requeue")

    def close(self) -> None:
        """Closes the channel and requeues its unsettled messages without counting a delivery attempt."""
        if self.connection is None:
            return
        self.connection.remove_channel(self)
        self.connection = None
        for tag in list(self._consumers):
            self.basic_cancel(tag)
        for message in list(self._unsettled):
            self._broker.settle(message, "requeue")
        self._unsettled.clear()
        self._close_cancelled()

    def _close_cancelled(self) -> None:
        while self._cancelled:
            self._broker.close(self._cancelled.pop())


def _conditions(arguments: Mapping[str, Any] | None) -> tuple[dict[str, str], bool]:
    """Returns the headers and the `match_any` flag for a binding to a headers exchange."""
    headers = {name: str(value) for name, value in (arguments or {}).items()}
    return headers, headers.pop("x-match", "all") == "any"
