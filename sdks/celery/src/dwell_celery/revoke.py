"""Revocation of tasks in the broker.

Celery broadcasts a revocation, and workers remember it only until they exit. The process that sends the command
therefore also recalls the tasks. No worker will see them, so that process records their results too.
"""

import logging
from typing import Any

from celery import Celery, _state, signals, states
from celery.app.task import Context
from celery.backends.base import DisabledBackend
from kombu import compression, serialization
from kombu.utils.functional import maybe_list

from dwell_celery.broker import Broker
from dwell_celery.envelope import OutgoingMessage
from dwell_celery.recall import RecalledTask, Selection

_log = logging.getLogger("dwell")


def recall_revoked(broker: Broker, exchange: str, outgoing: OutgoingMessage) -> None:
    """Recalls the revoked tasks and stores the revocation if `outgoing` is a revoke command for all workers."""
    if not exchange.endswith(".pidbox") or exchange.startswith("reply."):
        return
    # Any serializer is safe here, because this process has just encoded the body.
    command = _decode(outgoing, accept=[outgoing.content_type])
    if command.get("destination") or command.get("pattern"):
        return
    match command:
        case {"method": "revoke", "arguments": {"task_id": ids}} if ids:
            selection = Selection(ids=[str(task_id) for task_id in maybe_list(ids) if task_id])
        case {"method": "revoke_by_stamped_headers", "arguments": {"headers": dict() as stamps}}:
            selection = Selection(stamps=stamps)
        case {"method": "revoke_by_stamped_headers", "arguments": {"headers": list() as pairs}}:
            selection = Selection(stamps=dict(pair.partition("=")[::2] for pair in pairs))
        case _:
            return
    # The command names no queue, and the sender of a task may have chosen one that this process does not know.
    for queue in broker.nonempty_queues():
        for task in broker.recall_tasks(queue, selection):
            try:
                _announce(task)
            except Exception:
                _log.exception("task %s is revoked, but its result may not say so", task.message.headers["id"])
    broker.store_revocation(selection)


def _announce(task: RecalledTask) -> None:
    """Updates the result and the chord, and sends the signal and the event, as a worker does for a revoked task."""
    message = task.message
    task_id, name = message.headers["id"], message.headers["task"]
    app = _application(name)
    definition = app.tasks.get(name)
    backend = (definition or app).backend
    if task.was_leased and _state_of(backend, task_id) not in (states.PENDING, states.RECEIVED, states.RETRY):
        return
    if task.had_failed and _state_of(backend, task_id) in states.READY_STATES:
        return
    args, kwargs, canvas = _decode(message, accept=app.conf.accept_content)
    request = Context(message.headers | (canvas or {}), args=args, kwargs=kwargs)
    request.update(reply_to=message.properties["reply_to"], correlation_id=message.properties["correlation_id"])
    store = not request.ignore_result or getattr(definition, "store_errors_even_if_ignored", False)
    backend.mark_as_revoked(task_id, "revoked", request=request, store_result=store)
    details = {"terminated": False, "signum": None, "expired": False}
    signals.task_revoked.send(definition, request=request, **details)
    with app.events.default_dispatcher() as events:
        events.send("task-revoked", uuid=task_id, **details)


def _state_of(backend: Any, task_id: str) -> Any:
    # Reading a state from `rpc://` would consume the caller's results.
    if isinstance(backend, DisabledBackend) or not backend.persistent:
        return states.PENDING
    return backend.get_state(task_id)


def _application(task: str) -> Celery:
    """Returns the application that most likely sent the command, which kombu does not reveal to a transport."""
    current = _state.get_current_app()
    # `control` is a cached property, so only applications that have used it have the attribute.
    senders = [app for app in (current, *_state._get_active_apps()) if "control" in vars(app)]
    return max(senders, key=lambda app: task in app.tasks, default=current)


def _decode(message: OutgoingMessage, accept: list[str]) -> Any:
    method = message.headers.get("compression")
    body = compression.decompress(message.body, method) if method else message.body
    accepted = serialization.prepare_accept_content(accept)
    return serialization.loads(body, message.content_type, message.content_encoding, accept=accepted)
