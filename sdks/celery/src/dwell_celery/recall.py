"""Lookup and recall of the tasks in one queue."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kombu.utils.functional import maybe_list

import dwell
from dwell_celery.envelope import STAMPED, OutgoingMessage, as_published

_log = logging.getLogger("dwell")


@dataclass(frozen=True, slots=True)
class Selection:
    """The tasks that have any of the IDs or any of the stamps."""

    ids: Sequence[str] = ()
    stamps: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RecalledTask:
    """A task that was removed from its queue."""

    message: OutgoingMessage
    was_leased: bool
    """True if a worker held the task, and so may have started it."""


def recall_tasks(queue: dwell.Queue, selection: Selection) -> list[RecalledTask]:
    """Recalls the selected tasks in any state, and returns those that the user is allowed to read."""
    ids = dict.fromkeys((*selection.ids, *_stamped_ids(queue, selection.stamps)))
    return [task for task_id in ids if (task := _recall(queue, task_id))]


def _stamped_ids(queue: dwell.Queue, wanted: Mapping[str, Any]) -> Iterator[str]:
    if not wanted:
        return
    with contextlib.suppress(dwell.NotFound, dwell.PermissionDenied):
        for stored in queue.browse(headers=STAMPED, with_bodies=True):
            stamps = as_published(stored).headers["stamps"]
            if any(value in _values(stamps.get(name)) for name in wanted for value in _values(wanted[name])):
                yield stored.id


def _values(stamp: Any) -> Any:
    return maybe_list(stamp) or ()


def _recall(queue: dwell.Queue, id: str) -> RecalledTask | None:
    message = stored = None
    try:
        # A producer may be allowed to recall from a queue that it cannot read.
        with contextlib.suppress(dwell.PermissionDenied):
            stored = queue.get(id=id)[-1]
            message = as_published(stored)
        if message and not message.is_task:
            return None
        outcomes = {outcome for _, outcome in queue.recall(id=id, revoke=True).outcomes}
    except dwell.NotFound:
        return None
    except dwell.PermissionDenied as error:
        if message:
            _log.warning("task %s stays in queue %s and may run after a worker restart: %s", id, queue.name, error)
        return None
    if stored and message and outcomes & {"done", "revoked"}:
        # A task that was requeued after its worker died is also "revoked", but no worker will report its result.
        was_requeued = stored.state != "leased" and stored.attempt > 0
        return RecalledTask(message, was_leased="revoked" in outcomes and not was_requeued)
    return None
