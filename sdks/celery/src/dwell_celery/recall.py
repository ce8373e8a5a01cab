"""Lookup and recall of the tasks in one queue."""

import contextlib
import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kombu.utils.functional import maybe_list

import dwell
from dwell_celery.envelope import STAMPED, OutgoingMessage, as_published

_log = logging.getLogger("dwell")

_REMOVED = {"done", "retry_cancelled", "failed", "revoked"}
"""The outcomes with which a recall removes a message."""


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
    had_failed: bool
    """True if the task was kept as a failed job, so a worker may have stored its result."""


def recall_tasks(client: dwell.Client, name: str, selection: Selection) -> list[RecalledTask]:
    """Recalls the selected tasks in any state, and returns those that the user is allowed to read."""
    queue = client.queue(name)
    ids = dict.fromkeys((*selection.ids, *_stamped_ids(queue, selection.stamps)))
    return [task for task_id in ids if (task := _recall(client, queue, task_id))]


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


def _recall(client: dwell.Client, queue: dwell.Queue, id: str) -> RecalledTask | None:
    message = stored = None
    try:
        # A producer may be allowed to recall from a queue that it cannot read.
        with contextlib.suppress(dwell.PermissionDenied):
            stored = queue.get(id=id)[-1]
            message = as_published(stored)
        if message and not message.is_task:
            return None
        outcomes = _remove(client, queue.name, id)
    except dwell.NotFound:
        return None
    except dwell.PermissionDenied as error:
        if message:
            _log.warning("task %s stays in queue %s and may run after a worker restart: %s", id, queue.name, error)
        return None
    if stored and message and outcomes & _REMOVED:
        # A task that was requeued after its worker died is also "revoked", but no worker will report its result.
        was_requeued = stored.state != "leased" and stored.attempt > 0
        was_leased = "revoked" in outcomes and not was_requeued
        return RecalledTask(message, was_leased=was_leased, had_failed="failed" in outcomes)
    return None


def _remove(client: dwell.Client, queue: str, id: str) -> set[str]:
    """Recalls the messages with an ID, including those in delayed exchanges, and returns their outcomes."""
    results = client.queue(queue).recall(id=id, revoke=True).outcomes
    outcomes: set[str] = {result.outcome for result in results}
    for holding_queue in {result.holding_queue for result in results if result.outcome == "held"}:
        outcomes |= _remove(client, holding_queue, id)
    return outcomes
