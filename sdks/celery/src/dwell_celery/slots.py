"""Tracking of the free slots in a Celery worker's pool.

Celery has no signal for the end of a task in the worker's main process, so the methods of each request are wrapped.
"""

import functools
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from celery.worker import state

import dwell
from dwell_celery.envelope import is_from_transport

_log = logging.getLogger("dwell")


@dataclass(frozen=True, slots=True)
class Claim:
    """A message that has a slot and is on its way to the worker's main thread."""

    message: dwell.Message
    keeps_lease: bool
    """True to delay an early acknowledgement until the task ends, because the broker's limits count leases."""


class Slots:
    """The slots of one worker's pool. Thread-safe. Calls `on_release` whenever a slot may have become free."""

    def __init__(self, worker: Any, on_release: Callable[[], None]) -> None:
        self._worker = worker
        self._on_release = on_release
        # Both are keyed by delivery tag. Celery drops waiting requests without notice when it reconnects.
        self._claims: dict[int, Claim] = {}
        self._requests: WeakValueDictionary[int, Any] = WeakValueDictionary()

    def capacity(self) -> int:
        """Returns the number of tasks that the pool can run at a time, after autoscaling."""
        autoscaler = getattr(self._worker, "autoscaler", None)
        return int(autoscaler.max_concurrency if autoscaler else self._worker.pool.num_processes)

    def free(self) -> int:
        """Returns the number of additional tasks that would start immediately."""
        if state.should_stop is not None and state.should_stop is not False:  # The exit status may be 0.
            return 0
        # Read the claims first, so that a claim that turns into a request in the meantime is not missed.
        busy = set(self._claims)
        # A request that waits for Celery's own `rate_limit` is not reserved, and must not block other tasks.
        requests = (reference() for reference in self._requests.valuerefs())
        busy.update(one.message.delivery_tag for one in requests if one and one in state.reserved_requests)
        return max(self.capacity() - len(busy), 0)

    def claim(self, tag: int, claim: Claim) -> None:
        """Occupies a slot until `release_claim` is called."""
        self._claims[tag] = claim

    def release_claim(self, tag: int) -> None:
        """Records that Celery has handled a message, or that it will never receive it."""
        self._claims.pop(tag, None)
        if self._requests.get(tag) not in state.reserved_requests:
            self._on_release()

    def watch(self, request: Any) -> None:
        """Tracks the request that Celery has created for a claimed message."""
        tag = request.message.delivery_tag
        if claim := self._claims.get(tag):
            if is_from_transport(claim.message):
                # The broker has decided that the task is due. The ETA is out of date if the task was rescheduled.
                request._eta = None
            self._requests[tag] = request
            _RequestHooks(request, claim, functools.partial(self._release, tag)).install()

    def _release(self, tag: int) -> None:
        self._requests.pop(tag, None)
        self._on_release()


class _RequestHooks:
    """The wrappers that tie a Celery request to the lease of its message."""

    _ENDINGS = ("on_success", "on_failure", "on_timeout")

    def __init__(self, request: Any, claim: Claim, on_end: Callable[[], None]) -> None:
        self._request = request
        self._claim = claim
        self._on_end = on_end
        self._celery_acknowledge = request.acknowledge
        self._celery_revoked = request.revoked
        self._owes_ack = False

    def install(self) -> None:
        self._request.acknowledge = self._acknowledge
        self._request.revoked = self._revoked
        for name in self._ENDINGS:
            setattr(self._request, name, functools.partial(self._call, getattr(self._request, name)))

    def _revoked(self) -> bool:
        """Extends the check that Celery makes just before it passes a task to the pool."""
        if not self._claim.message.cancelled:
            return bool(self._celery_revoked())
        # Leave the result alone, because the task may only have been rescheduled.
        _log.info("not starting task %s, because its lease was revoked", self._request.id)
        state.task_ready(self._request)
        self._acknowledge()
        return True

    def _acknowledge(self) -> None:
        if self._claim.keeps_lease:
            self._owes_ack = True
        else:
            self._celery_acknowledge()
        self._check_end()

    def _call(self, method: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        try:
            return method(*arguments, **named)
        finally:
            self._check_end()

    def _check_end(self) -> None:
        if self._request in state.reserved_requests:
            return
        if self._owes_ack:
            self._celery_acknowledge()
        # Break the reference cycle, so that the task's arguments are freed promptly.
        for name in ("acknowledge", "revoked", *self._ENDINGS):
            vars(self._request).pop(name, None)
        self._on_end()
