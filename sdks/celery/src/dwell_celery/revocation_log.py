"""The queue that stores recent revocations for workers that missed the broadcast.

A recall cannot reach a task that is published later, such as the next link of a chain, so workers must discard it.
"""

import logging
from typing import Any

from celery.worker import state
from kombu.utils.functional import maybe_list
from kombu.utils.json import dumps, loads

import dwell
from dwell_celery.recall import Selection

_log = logging.getLogger("dwell")

QUEUE = "celery.revoked"
_FOREVER = "3000d"


def append(client: dwell.Client, selection: Selection) -> None:
    """Stores one message per task ID or stamp, for as long as Celery keeps a revocation active."""
    entries: list[dict[str, Any]] = [{"id": task_id} for task_id in selection.ids]
    entries += ({"stamp": name, "values": list(maybe_list(it) or ())} for name, it in selection.stamps.items())
    queue = client.queue(QUEUE)
    # The messages stay scheduled until they expire, because ready messages would trigger backlog alerts.
    options: dwell.MessageOptions = {"delay": state.REVOKE_EXPIRES or _FOREVER, "ttl": "1ms"}
    try:
        try:
            queue.publish_all(map(dumps, entries), **options)
        except dwell.NotFound:
            queue.declare().publish_all(map(dumps, entries), **options)
    except dwell.DwellError as error:
        # The broadcast must still reach the running workers.
        _log.warning("workers that start later may miss a revocation, because writing to %s failed: %s", QUEUE, error)


def read(client: dwell.Client) -> Selection:
    """Returns the revocations that have not expired, without consuming them."""
    ids: list[str] = []
    stamps: dict[str, list[Any]] = {}
    try:
        for stored in client.queue(QUEUE).browse(state="scheduled", with_bodies=True):
            match _decode(stored.body):
                case {"id": str(task_id)}:
                    ids.append(task_id)
                case {"stamp": str(name), "values": list(values)}:
                    stamps.setdefault(name, []).extend(values)
    except dwell.NotFound:
        pass
    except dwell.PermissionDenied as error:
        _log.warning("this worker may miss earlier revocations, because it cannot read %s: %s", QUEUE, error)
    return Selection(ids, stamps)


def restore(selection: Selection) -> None:
    """Adds the result of `read` to the revocations that Celery checks before it starts a task in this process."""
    state.revoked.update(selection.ids)
    for name, values in selection.stamps.items():
        known = maybe_list(state.revoked_stamps.get(name)) or []
        state.revoked_stamps[name] = [*known, *(value for value in values if value not in known)]


def _decode(body: bytes) -> Any:
    try:
        return loads(body)
    except ValueError:  # A stray message must not prevent workers from starting.
        return None
