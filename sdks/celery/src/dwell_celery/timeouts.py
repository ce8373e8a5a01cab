"""Support for the `timeout` and `retry=False` options of a publish.

A publish may have to connect and to declare queues first, but kombu passes `timeout` only to the last step and `retry`
to none. The two entry points are therefore wrapped to record the limit. Other transports are unaffected.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from celery import Celery
from kombu import Producer
from kombu.exceptions import OperationalError

import dwell

_timeout_s: ContextVar[float | None] = ContextVar("dwell_publish_timeout_s", default=None)


def install() -> None:
    """Wraps `Celery.send_task` and `Producer.publish`. Must be called once."""
    Celery.send_task = _recording(Celery.send_task, _task_timeout)
    Producer.publish = _recording(Producer.publish, _explicit_timeout)


@contextmanager
def publish_timeout() -> Iterator[float | None]:
    """Yields the time limit of the current publish in seconds, or None if there is none.

    Under a limit, `dwell.Unavailable` becomes `OperationalError`, which kombu does not retry: the client has already
    retried for all of the allowed time.
    """
    timeout_s = _timeout_s.get()
    try:
        yield timeout_s
    except dwell.Unavailable as error:
        if timeout_s is None:
            raise
        raise OperationalError(str(error)) from error


def _explicit_timeout(_: Any, options: Mapping[str, Any]) -> float | None:
    return min(filter(None, (options.get("timeout"), options.get("confirm_timeout"))), default=None)


def _task_timeout(app: Celery, options: Mapping[str, Any]) -> float | None:
    retry = app.conf.task_publish_retry if options.get("retry") is None else options["retry"]
    # Failing at the first error would turn every leader election into failed publishes.
    return _explicit_timeout(app, options) or (None if retry else app.conf.broker_connection_timeout)


def _recording(method: Callable[..., Any], timeout: Callable[[Any, Mapping[str, Any]], float | None]) -> Any:
    @functools.wraps(method)
    def record(self: Any, /, *arguments: Any, **options: Any) -> Any:
        token = _timeout_s.set(timeout(self, options) or _timeout_s.get())
        try:
            return method(self, *arguments, **options)
        finally:
            _timeout_s.reset(token)

    return record
