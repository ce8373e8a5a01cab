"""RPC handlers that inspect, recall, reschedule and expire stored messages."""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile
from typing import Any

import grpc

from dwell.fake.broker import EXPIRED, Broker, Calls
from dwell.fake.queue import LEASED, READY, RETAINED, SCHEDULED, Message, Queue, RequestError
from dwell.v1 import inventory_pb2
from dwell.wire import methods

Mutate = Callable[[Broker, Message, Any], None]


def _recall(broker: Broker, message: Message, _: Any) -> None:
    queue, dedupe_id = message.queue, message.published.dedupe_id
    queue.totals.recalled += 1
    if dedupe_id in queue.known and queue.known[dedupe_id][0] is message:
        del queue.known[dedupe_id]
    broker.remove(message, inventory_pb2.MUTATION_OUTCOME_RECALLED)


def _reschedule(broker: Broker, message: Message, request: Any) -> None:
    broker.release(message)
    message.queue.release_group(message)
    broker.place(message, _new_time_ms(broker, request))


def _expire(broker: Broker, message: Message, _: Any) -> None:
    if message.state != RETAINED:
        broker.dead_letter(message, EXPIRED)


def _new_time_ms(broker: Broker, request: Any) -> int:
    time = request.time
    return max(time.deliver_at_ms if time.HasField("deliver_at_ms") else broker.now_ms + time.delay_ms, broker.now_ms)


# Recalling, rescheduling and expiring messages by handle or ID


def _mutated(mutate: Mutate) -> Callable[[Broker, Any], Any]:
    def answer(broker: Broker, request: Any) -> Any:
        target, queue = request.target, broker.find(request.target.queue)
        sequences = target.sequences.sequences or _with_id(queue, target.message_id)
        response = inventory_pb2.MutationResponse(idempotent=True)
        for sequence in sequences:
            outcome = inventory_pb2.MUTATION_OUTCOME_DONE
            if message := queue.messages.get(sequence):
                if message.state == LEASED and not target.revoke:
                    outcome = inventory_pb2.MUTATION_OUTCOME_LEASED
                else:
                    mutate(broker, message, request)
            elif sequence in queue.final_outcomes:
                outcome = queue.final_outcomes[sequence]
            elif sequence <= broker.last_sequence:
                outcome = inventory_pb2.MUTATION_OUTCOME_GONE
            else:
                outcome = inventory_pb2.MUTATION_OUTCOME_UNKNOWN
            response.mutated.add(outcome=outcome).handle.MergeFrom(queue.handle(sequence))
        if not response.mutated:
            response.mutated.add(outcome=inventory_pb2.MUTATION_OUTCOME_UNKNOWN)
        return response

    return answer


def _with_id(queue: Queue, message_id: str) -> list[int]:
    ever = queue.ids.get(message_id, [])
    return [sequence for sequence in ever if sequence in queue.messages] or list(ever)


# Recalling, rescheduling and expiring messages by filter


def _matching(queue: Queue, conditions: inventory_pb2.Filter) -> list[Message]:
    def matches(message: Message) -> bool:
        content = message.published.message
        priority_max = conditions.priority_max if conditions.HasField("priority_max") else 255
        return (
            (not conditions.states or message.state in conditions.states)
            and all(content.headers.get(name) == value for name, value in conditions.headers.items())
            and (not conditions.HasField("due_from_ms") or message.ready_at_ms >= conditions.due_from_ms)
            and (not conditions.HasField("due_before_ms") or message.ready_at_ms < conditions.due_before_ms)
            and conditions.priority_min <= content.priority <= priority_max
        )

    found = [message for message in queue.messages.values() if matches(message)]
    scheduled = sorted((one for one in found if one.state == SCHEDULED), key=lambda one: one.ready_at_ms)
    ready = sorted((one for one in found if one.state == READY), key=Message.place)
    retained = (one for one in found if one.state == RETAINED)
    return [*scheduled, *ready, *(one for one in found if one.state == LEASED), *retained]


def _mutate_matching(mutate: Mutate) -> Callable[[Broker, Any], Any]:
    def answer(broker: Broker, request: Any) -> Any:
        is_dry = request.HasField("count_only")
        selection = request.count_only if is_dry else request.selection
        if selection.all == bool(selection.filter.ListFields()):
            text = "specify either a filter condition or `everything=True`, but not both"
            raise RequestError(grpc.StatusCode.INVALID_ARGUMENT, text)
        queue = broker.find(selection.queue)
        progress = inventory_pb2.MutationProgress(examined=len(queue.messages), done=True)
        with_retained = RETAINED in selection.filter.states or mutate is _recall
        for message in _matching(queue, selection.filter):
            if message.state == RETAINED and not with_retained:
                continue
            is_waiting = message.state in (SCHEDULED, READY)
            if mutate is _reschedule and is_waiting and _is_unchanged(broker, message, request):
                progress.unchanged += 1
                continue
            progress.matched += 1
            if message.state == LEASED and not selection.revoke:
                progress.leased += 1
            elif not is_dry:
                progress.mutated += 1
                mutate(broker, message, request)
        return progress

    return answer


def _is_unchanged(broker: Broker, message: Message, request: Any) -> bool:
    due_ms = _new_time_ms(broker, request)
    return due_ms <= broker.now_ms if message.state == READY else due_ms == message.ready_at_ms


# Queries


def _get(broker: Broker, request: inventory_pb2.GetMessageRequest) -> Any:
    queue = broker.find(request.queue)
    sequences = [request.sequence] if request.sequence else _with_id(queue, request.message_id)
    found = [queue.messages[sequence].to_proto(True) for sequence in sequences if sequence in queue.messages]
    if not found:
        raise RequestError(grpc.StatusCode.NOT_FOUND, f"message not found in queue `{queue.name}`")
    return inventory_pb2.GetMessageResponse(message=found[0], additional=found[1:])


def _browse(broker: Broker, request: inventory_pb2.BrowseMessagesRequest) -> Any:
    found = _matching(broker.find(request.queue), request.filter)
    return inventory_pb2.BrowseMessagesResponse(messages=[one.to_proto(request.with_bodies) for one in found])


def _forecast(broker: Broker, request: inventory_pb2.ForecastRequest) -> Any:
    queue = broker.find(request.queue)
    response = inventory_pb2.ForecastResponse(counts=queue.counts(), now_ms=broker.now_ms)
    for horizon_ms in request.horizons_ms:
        until_ms = broker.now_ms + horizon_ms
        scheduled = [one for one in queue.messages.values() if one.state == SCHEDULED and one.ready_at_ms <= until_ms]
        firings = 0
        for schedule in broker.schedules.values():
            if not schedule.paused and queue in broker.reached(schedule.definition.message):
                due = schedule.due_after(broker.now_ms)
                firings += sum(1 for _ in takewhile(until_ms.__ge__, due))
        response.due.add(horizon_ms=horizon_ms, messages=len(scheduled), firings=firings, exact=True)
    return response


CALLS: Calls = {
    methods.RECALL.path: _mutated(_recall),
    methods.RESCHEDULE.path: _mutated(_reschedule),
    methods.EXPIRE.path: _mutated(_expire),
    methods.RECALL_MATCHING.path: _mutate_matching(_recall),
    methods.RESCHEDULE_MATCHING.path: _mutate_matching(_reschedule),
    methods.EXPIRE_MATCHING.path: _mutate_matching(_expire),
    methods.GET.path: _get,
    methods.BROWSE.path: _browse,
    methods.FORECAST.path: _forecast,
}
