"""RPC handlers that publish, receive, consume and settle messages."""

from __future__ import annotations

from collections import Counter
from typing import Any

import grpc

from dwell.fake.broker import REJECTED, Broker, Calls, held, is_full
from dwell.fake.queue import Consumer, Message, Queue, RequestError
from dwell.fake.queue_calls import remove
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire import methods


def _publish(broker: Broker, request: messages_pb2.PublishRequest) -> Any:
    return messages_pb2.PublishResponse(results=broker.publish(request.messages))


def _receive(broker: Broker, request: messages_pb2.ReceiveRequest) -> Any:
    queue, response = broker.find(request.queue), messages_pb2.ReceiveResponse()
    while len(response.deliveries) < request.messages_max and (message := queue.next_ready()):
        response.deliveries.append(broker.lease(message))
    return response


def _ack(broker: Broker, request: messages_pb2.AckRequest) -> Any:
    lost = broker.settle(broker.find(request.queue), request.leases, broker.acknowledge)
    return messages_pb2.AckResponse(lost=lost)


def _nack(broker: Broker, request: messages_pb2.NackRequest) -> Any:
    return messages_pb2.NackResponse(lost=_returned(broker, broker.find(request.queue), request))


def _returned(broker: Broker, queue: Queue, nack: Any) -> list[message_pb2.Lease]:
    def end(message: Message) -> None:
        if nack.reject:
            broker.dead_letter(message, REJECTED, nack.reason)
        else:
            delay_ms = nack.delay_ms if nack.HasField("delay_ms") else None
            broker.requeue(message, delay_ms, skip_delivery_count=nack.skip_delivery_count, explanation=nack.reason)

    return broker.settle(queue, nack.leases, end)


def _transact(broker: Broker, request: messages_pb2.TransactRequest) -> Any:
    acks = [(broker.find(of_queue.queue), lease) for of_queue in request.acks for lease in of_queue.leases]
    for queue, lease in acks:
        if not held(queue, lease):
            text = f"message {lease.sequence} in queue `{queue.name}` is no longer leased"
            raise RequestError(grpc.StatusCode.FAILED_PRECONDITION, text)
    coming = Counter(queue for message in request.messages for queue in broker.route(message))
    going = Counter(queue for queue, _ in acks)
    for queue, many in coming.items():
        if is_full(queue, many - going[queue], 0):
            raise RequestError(grpc.StatusCode.RESOURCE_EXHAUSTED, f"queue `{queue.name}` is full")
    for queue, lease in acks:
        broker.acknowledge(queue.messages[lease.sequence])
    return messages_pb2.TransactResponse(results=broker.publish(request.messages))


CALLS: Calls = {
    methods.PUBLISH.path: _publish,
    methods.RECEIVE.path: _receive,
    methods.ACK.path: _ack,
    methods.NACK.path: _nack,
    methods.TRANSACT.path: _transact,
}


# Consumers


def attach(broker: Broker, request: messages_pb2.Attach) -> Consumer:
    """Attaches a new consumer.

    Resuming a consumer is not supported, because the fake server's streams never disconnect.

    Raises `RequestError` if the queue does not exist.
    """
    consumer = Consumer(broker.find(request.queue), request.credit)
    consumer.queue.consumers.append(consumer)
    consumer.answers.append(
        messages_pb2.ConsumeResponse(attached=messages_pb2.Attached(consumer_id=request.consumer_id))
    )
    return consumer


def handle_request(broker: Broker, consumer: Consumer, request: messages_pb2.ConsumeRequest) -> None:
    """Handles a request from an attached consumer."""
    match request.WhichOneof("request"):
        case "credit":
            consumer.credit = 0 if request.credit.pause else request.credit.credit
        case "ack":
            lost = broker.settle(consumer.queue, request.ack.leases, broker.acknowledge)
            _send_settled(consumer, request.ack.request_id, lost)
        case "nack":
            _send_settled(consumer, request.nack.request_id, _returned(broker, consumer.queue, request.nack))
        case "close":
            detach(broker, consumer)
            consumer.answers.append(messages_pb2.ConsumeResponse(ended=messages_pb2.ConsumerEnded()))


def _send_settled(consumer: Consumer, request_id: int, lost: list[message_pb2.Lease]) -> None:
    settled = messages_pb2.Settled(request_id=request_id, lost=lost)
    consumer.answers.append(messages_pb2.ConsumeResponse(settled=settled))


def detach(broker: Broker, consumer: Consumer) -> None:
    """Removes a consumer and immediately requeues its messages without counting a delivery attempt."""
    queue = consumer.queue
    if consumer not in queue.consumers:
        return
    queue.consumers.remove(consumer)
    for message in sorted(consumer.held, key=Message.place):
        broker.requeue(message, skip_delivery_count=True)
    if queue.settings.auto_delete and not queue.consumers and queue.name in broker.queues:
        remove(broker, queue)
