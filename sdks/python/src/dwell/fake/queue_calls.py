"""RPC handlers for queue management."""

from __future__ import annotations

from typing import Any

import grpc

from dwell.fake.broker import Broker, Calls
from dwell.fake.exchange import unbind
from dwell.fake.queue import Queue, RequestError
from dwell.v1 import queues_pb2
from dwell.wire import methods

_UNKNOWN = ("aging_ms", "work_timeout_ms", "single_active_consumer", "limits_ready", "ready_bytes_max")


def _checked(settings: queues_pb2.QueueSettings) -> queues_pb2.QueueSettings:
    unknown = [name for name in _UNKNOWN if getattr(settings, name)]
    if settings.overflow > queues_pb2.OVERFLOW_REJECT:
        unknown.append("overflow")
    if unknown:
        setting = unknown[0].removesuffix("_ms")
        raise RequestError(grpc.StatusCode.UNIMPLEMENTED, f"FakeServer does not support the queue setting `{setting}`")
    return settings


def _declare(broker: Broker, request: queues_pb2.DeclareQueueRequest) -> Any:
    existing = broker.queues.get(request.queue)
    if existing and request.settings not in (existing.settings, existing.declared):
        raise RequestError(
            grpc.StatusCode.ALREADY_EXISTS, f"queue `{request.queue}` already exists with different settings"
        )
    if not existing:
        broker.queues[request.queue] = Queue(
            request.namespace, request.queue, _checked(request.settings), broker.now_ms
        )
    return queues_pb2.DeclareQueueResponse(created=not existing)


def _update(broker: Broker, request: queues_pb2.UpdateQueueRequest) -> Any:
    queue = broker.find(request.queue)
    _checked(request.settings)
    for name in request.fields:
        if name == "priority_max":
            raise RequestError(grpc.StatusCode.FAILED_PRECONDITION, f"`{name}` cannot be changed on an existing queue")
        queue.settings.ClearField(name)
    changed = {field.name: value for field, value in request.settings.ListFields() if field.name in request.fields}
    queue.settings.MergeFrom(queues_pb2.QueueSettings(**changed))
    return queues_pb2.UpdateQueueResponse()


def _delete(broker: Broker, request: queues_pb2.DeleteQueueRequest) -> Any:
    queue = broker.find(request.queue)
    if (request.if_empty and queue.messages) or (request.if_unused and queue.consumers):
        raise RequestError(grpc.StatusCode.FAILED_PRECONDITION, f"queue `{queue.name}` is in use")
    remove(broker, queue)
    return queues_pb2.DeleteQueueResponse(messages=len(queue.messages))


def remove(broker: Broker, queue: Queue) -> None:
    """Removes a queue and its bindings, and sends an error to the queue's consumers."""
    del broker.queues[queue.name]
    unbind(broker.exchanges, lambda binding: binding.queue == queue.name)
    for consumer in queue.consumers:
        consumer.answers.append(RequestError(grpc.StatusCode.NOT_FOUND, f"queue `{queue.name}` was deleted"))


def _show(queue: Queue) -> queues_pb2.Queue:
    return queues_pb2.Queue(
        name=queue.name,
        settings=queue.settings,
        counts=queue.counts(),
        consumers=len(queue.consumers),
        created_at_ms=queue.created_at_ms,
        totals=queue.totals,
    )


def _describe(broker: Broker, request: queues_pb2.DescribeQueueRequest) -> Any:
    return queues_pb2.DescribeQueueResponse(queue=_show(broker.find(request.queue)))


def _list(broker: Broker, request: queues_pb2.ListQueuesRequest) -> Any:
    found = [_show(queue) for name, queue in sorted(broker.queues.items()) if name.startswith(request.prefix)]
    return queues_pb2.ListQueuesResponse(queues=found)


CALLS: Calls = {
    methods.DECLARE_QUEUE.path: _declare,
    methods.UPDATE_QUEUE.path: _update,
    methods.DELETE_QUEUE.path: _delete,
    methods.DESCRIBE_QUEUE.path: _describe,
    methods.LIST_QUEUES.path: _list,
}
