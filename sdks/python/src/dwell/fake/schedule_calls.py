"""RPC handlers for schedules."""

from __future__ import annotations

from typing import Any

import grpc

from dwell.fake.broker import Broker, Calls
from dwell.fake.queue import RequestError
from dwell.fake.schedule import Schedule
from dwell.v1 import schedules_pb2
from dwell.wire import methods


def _find(broker: Broker, name: str) -> Schedule:
    if name not in broker.schedules:
        raise RequestError(grpc.StatusCode.NOT_FOUND, f"schedule `{name}` does not exist")
    return broker.schedules[name]


def _declare(broker: Broker, request: schedules_pb2.DeclareScheduleRequest) -> Any:
    existing = broker.schedules.get(request.schedule)
    if existing and existing.definition == request.definition:
        return schedules_pb2.DeclareScheduleResponse()
    if existing and not request.replace:
        raise RequestError(
            grpc.StatusCode.ALREADY_EXISTS, f"schedule `{request.schedule}` already exists with a different definition"
        )
    broker.schedules[request.schedule] = Schedule(request.schedule, request.definition, broker.now_ms)
    return schedules_pb2.DeclareScheduleResponse(created=not existing)


def _delete(broker: Broker, request: schedules_pb2.DeleteScheduleRequest) -> Any:
    del broker.schedules[_find(broker, request.schedule).name]
    return schedules_pb2.DeleteScheduleResponse()


def _pause(broker: Broker, request: schedules_pb2.PauseScheduleRequest) -> Any:
    schedule = _find(broker, request.schedule)
    schedule.paused, schedule.next_due_ms = True, 0
    return schedules_pb2.PauseScheduleResponse()


def _resume(broker: Broker, request: schedules_pb2.ResumeScheduleRequest) -> Any:
    schedule = _find(broker, request.schedule)
    if schedule.paused:
        schedule.paused, schedule.next_due_ms = False, schedule.next_after(broker.now_ms)
    return schedules_pb2.ResumeScheduleResponse()


def _trigger(broker: Broker, request: schedules_pb2.TriggerScheduleRequest) -> Any:
    firing = _find(broker, request.schedule).fire(0, broker.now_ms, broker.publish)
    return schedules_pb2.TriggerScheduleResponse(firing=firing)


def _describe(broker: Broker, request: schedules_pb2.DescribeScheduleRequest) -> Any:
    schedule = _find(broker, request.schedule)
    return schedules_pb2.DescribeScheduleResponse(
        schedule=schedule.to_proto(),
        history=schedule.history,
        next_due=schedule.due_times(broker.now_ms, request.next_max),
    )


def _list(broker: Broker, request: schedules_pb2.ListSchedulesRequest) -> Any:
    found = [one.to_proto() for name, one in sorted(broker.schedules.items()) if name.startswith(request.prefix)]
    return schedules_pb2.ListSchedulesResponse(schedules=found)


def _preview(broker: Broker, request: schedules_pb2.PreviewScheduleRequest) -> Any:
    schedule = Schedule("", request.definition, broker.now_ms)
    return schedules_pb2.PreviewScheduleResponse(next_due=schedule.due_times(broker.now_ms, request.next_max))


CALLS: Calls = {
    methods.DECLARE_SCHEDULE.path: _declare,
    methods.DELETE_SCHEDULE.path: _delete,
    methods.PAUSE_SCHEDULE.path: _pause,
    methods.RESUME_SCHEDULE.path: _resume,
    methods.TRIGGER_SCHEDULE.path: _trigger,
    methods.DESCRIBE_SCHEDULE.path: _describe,
    methods.LIST_SCHEDULES.path: _list,
    methods.PREVIEW_SCHEDULE.path: _preview,
}
