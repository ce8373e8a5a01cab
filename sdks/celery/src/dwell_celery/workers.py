"""The registry of the Celery workers in this process."""

from collections.abc import Callable
from typing import Any

from celery import signals

from dwell_celery.dispatcher import Dispatcher

_dispatchers: dict[Any, Dispatcher] = {}


def install() -> None:
    """Connects to Celery's signals. A worker loads its transport before it sends `worker_init`."""
    signals.worker_init.connect(_add)
    signals.worker_shutdown.connect(_remove)
    signals.task_received.connect(_watch)


def dispatcher_for(callback: Callable[..., object]) -> Dispatcher | None:
    """Returns a worker's dispatcher if `callback` belongs to that worker's task consumer."""
    owner = getattr(callback, "__self__", callback)
    for worker, dispatcher in list(_dispatchers.items()):
        if getattr(getattr(worker, "consumer", None), "task_consumer", None) is owner:
            return dispatcher
    return None


def _add(sender: Any, **_: Any) -> None:
    _dispatchers[sender] = Dispatcher(sender)


def _remove(sender: Any, **_: Any) -> None:
    _dispatchers.pop(sender, None)


def _watch(sender: Any, request: Any, **_: Any) -> None:
    if dispatcher := _dispatchers.get(sender.controller):
        dispatcher.slots.watch(request)
