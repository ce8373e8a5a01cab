"""Revocation of tasks that are still scheduled in the broker.

Celery workers keep the IDs of revoked tasks in memory and discard those tasks on delivery. A worker may lose these IDs
long before a task is due, so Dwell delivers a revoked task immediately, while the worker still knows to discard it.
This cannot make the task run early, because a worker that has not yet received the revocation waits for the task's ETA.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Any

from celery.signals import worker_ready

from dwell.errors import DwellError
from dwell_celery.connection import Connection

_log = logging.getLogger("dwell")


def prepare() -> None:
    """Registers a hook that extends Celery's revoke command when a worker starts in this process."""
    worker_ready.connect(_extend_revoke)


def _extend_revoke(**_: Any) -> None:
    from celery.worker.control import Panel  # Imported lazily because only workers need it.

    revoke = Panel.data["revoke"]
    # Wrap the command only once, because the `worker_ready` signal also fires after every reconnect.
    if not isinstance(revoke, _Revoke):
        Panel.data["revoke"] = _Revoke(revoke)


class _Revoke:
    """A wrapper for Celery's revoke command. It delivers revoked tasks immediately so that a worker discards them."""

    def __init__(self, revoke: Callable[..., Any]) -> None:
        self._revoke = revoke

    def __call__(self, state: Any, task_id: str | list[str], *arguments: Any, **named: Any) -> Any:
        answer = self._revoke(state, task_id, *arguments, **named)
        connection = state.consumer.connection.connection
        if isinstance(connection, Connection):
            ids = [task_id] if isinstance(task_id, str) else list(task_id)
            queues = [queue.name for queue in state.consumer.task_consumer.queues]
            threading.Thread(target=_deliver_now, args=(connection, queues, ids), daemon=True).start()
        return answer


def _deliver_now(connection: Connection, queues: list[str], ids: list[str]) -> None:
    try:
        for task in ids:
            for queue in queues:
                connection.broker.deliver_now(queue, task)
    except DwellError as error:
        _log.warning("failed to reschedule revoked tasks; they will not be discarded until they are due: %s", error)
