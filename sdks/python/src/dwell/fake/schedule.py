"""Schedule evaluation for the fake broker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

from dwell.fake.cron import Cron
from dwell.fake.queue import RequestError
from dwell.times import from_epoch_milliseconds
from dwell.v1 import messages_pb2, schedules_pb2

_HISTORY_MAX = 20

Publish = Callable[[Iterable[messages_pb2.PublishMessage]], list[messages_pb2.PublishResult]]


class Schedule:
    """A schedule and its firing history."""

    def __init__(self, name: str, definition: schedules_pb2.ScheduleDefinition, now_ms: int) -> None:
        self.name = name
        self.definition = definition
        self.created_at_ms = now_ms
        self.paused = False
        self.fired = 0
        self.history: list[schedules_pb2.Firing] = []
        self.next_due_ms = self.next_after(now_ms)
        """The next due time, or 0 if the schedule is paused or finished."""

    def next_after(self, after_ms: int) -> int:
        """Returns the first due time after `after_ms`, or 0 if there is none."""
        definition = self.definition
        if definition.HasField("start_at_ms"):
            after_ms = max(after_ms, definition.start_at_ms - 1)
        match definition.WhichOneof("recurrence"):
            case "cron":
                due_ms = Cron(definition.cron.expression, definition.cron.time_zone).next_after(after_ms)
            case "interval":
                every_ms, anchor_ms = definition.interval.every_ms, self.created_at_ms
                if definition.interval.HasField("anchor_ms"):
                    anchor_ms = definition.interval.anchor_ms
                elif definition.HasField("start_at_ms"):
                    anchor_ms = definition.start_at_ms
                due_ms = max(anchor_ms + ((after_ms - anchor_ms) // every_ms + 1) * every_ms, anchor_ms)
            case _:
                due_ms = min((at_ms for at_ms in definition.dates.at_ms if at_ms > after_ms), default=0)
        is_finished = definition.HasField("end_at_ms") and due_ms >= definition.end_at_ms
        return 0 if is_finished else due_ms

    def due_after(self, after_ms: int) -> Iterator[int]:
        """Yields all due times after `after_ms`."""
        while after_ms := self.next_after(after_ms):
            yield after_ms

    def fire(self, due_ms: int, now_ms: int, publish: Publish) -> schedules_pb2.Firing:
        """Publishes the schedule's message. `due_ms` is 0 for a manual trigger."""
        message = messages_pb2.PublishMessage()
        message.CopyFrom(self.definition.message)
        message.message.headers["dwell-schedule"] = self.name
        if due_ms:
            message.message.headers["dwell-schedule-due-ms"] = str(due_ms)
            self.next_due_ms = self.next_after(due_ms)
        firing = schedules_pb2.Firing(due_ms=due_ms, fired_ms=now_ms)
        try:
            (result,) = publish([message])
            firing.outcome = {
                messages_pb2.PUBLISH_OUTCOME_STORED: schedules_pb2.FIRING_OUTCOME_STORED,
                messages_pb2.PUBLISH_OUTCOME_DUPLICATE: schedules_pb2.FIRING_OUTCOME_DUPLICATE,
                messages_pb2.PUBLISH_OUTCOME_REJECTED: schedules_pb2.FIRING_OUTCOME_REJECTED,
            }.get(result.outcome, schedules_pb2.FIRING_OUTCOME_UNROUTABLE)
            copies: list[Any] = [result, *result.additional]
            firing.sequences.extend(
                one.handle.sequence for one in copies if one.HasField("handle") and not one.duplicate
            )
        except RequestError as refusal:
            firing.outcome, firing.problem = schedules_pb2.FIRING_OUTCOME_UNROUTABLE, str(refusal)
        self.fired += 1
        self.history = [*self.history, firing][-_HISTORY_MAX:]
        return firing

    def to_proto(self) -> schedules_pb2.Schedule:
        """Converts the schedule to its protobuf form."""
        return schedules_pb2.Schedule(
            name=self.name,
            definition=self.definition,
            paused=self.paused,
            next_due_ms=self.next_due_ms,
            fired=self.fired,
            created_at_ms=self.created_at_ms,
        )

    def due_times(self, after_ms: int, count: int) -> list[schedules_pb2.DueTime]:
        """Returns the next `count` due times with their UTC offsets."""
        times = []
        for due_ms in islice(self.due_after(after_ms), count):
            offset = None
            if self.definition.HasField("cron"):
                zone = Cron(self.definition.cron.expression, self.definition.cron.time_zone).zone
                offset = from_epoch_milliseconds(due_ms).astimezone(zone).utcoffset()
            times.append(schedules_pb2.DueTime(at_ms=due_ms, utc_offset_s=int(offset.total_seconds()) if offset else 0))
        return times
