"""A Celery beat scheduler that stores its entries as Dwell schedules, which fire even if beat is not running."""

import copy
import hashlib
import unicodedata
import uuid
from datetime import timedelta
from typing import Any

from celery import beat, schedules
from celery.exceptions import ImproperlyConfigured

import dwell
from dwell.schedules import Recurrence
from dwell_celery.channel import Channel
from dwell_celery.connection import Connection
from dwell_celery.envelope import OutgoingMessage, ScheduleSpec

_NAME_BYTES_MAX = 255
_INTERVAL_MIN = timedelta(milliseconds=100)


class Scheduler(beat.Scheduler):
    """The scheduler selected by `beat_scheduler = "dwell"`.

    Synchronizes the broker's schedules with `beat_schedule` at startup, then stays idle. If some entries are
    unsupported, synchronizes the others, which fire without beat, and then raises `ImproperlyConfigured`.
    """

    def setup_schedule(self) -> None:
        """Synchronizes the broker's schedules with `beat_schedule`. Called once, when beat starts."""
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)
        connection = self._ensure_connected().connection
        if not isinstance(connection, Connection):
            raise ImproperlyConfigured('beat_scheduler = "dwell" needs a broker_url with dwell://')
        if not self.app.main:
            raise ImproperlyConfigured(
                'beat_scheduler = "dwell" requires an application with a name, such as Celery("shop"), to keep its '
                "schedules separate from those of other applications"
            )
        prefix = f"celery-beat/{self.app.main}/"
        capturing = _CapturingChannel(connection)
        names, problems = set(), []
        for entry in self.schedule.values():
            name = _schedule_name(prefix + entry.name)
            names.add(name)
            try:
                connection.broker.declare_schedule(name, self._schedule_spec(prefix + entry.name, entry, capturing))
            except ImproperlyConfigured as error:
                problems.append(str(error))
            except (dwell.InvalidArgument, beat.SchedulingError) as error:
                problems.append(f"beat_schedule[{entry.name!r}]: {error}")
        connection.broker.prune_schedules(prefix, keep=names)
        if problems:
            raise ImproperlyConfigured("\n".join([*problems, "All other entries are scheduled and will fire."]))

    def _schedule_spec(self, name: str, entry: Any, capturing: _CapturingChannel) -> ScheduleSpec:
        when = _recurrence(entry)
        task = self.app.tasks.get(entry.task)
        expires_s = entry.options.get("expires", getattr(task, "expires", None))
        delay_s = entry.options.get("countdown") or 0
        if entry.options.get("eta") or not isinstance(expires_s, int | float | None):
            raise _unsupported(entry, "it uses an absolute time; specify `countdown` and `expires` in seconds instead")
        if any(isinstance(value, beat.BeatLazyFunc) for value in (*(entry.args or ()), *entry.kwargs.values())):
            raise _unsupported(entry, "the broker cannot evaluate `BeatLazyFunc` arguments")
        # Keep these values stable across restarts of Celery beat. Otherwise each restart would replace the schedule and
        # reset its timing.
        same = {"task_id": str(uuid.uuid5(uuid.NAMESPACE_URL, name)), "reply_to": "celery-beat"}
        relative = {"expires": None, "countdown": None}
        entry = copy.copy(entry)
        entry.options = entry.options | same | relative
        self.apply_async(entry, producer=self.Producer(capturing, auto_declare=False), advance=False)
        exchange, key, outgoing = capturing.captured
        outgoing.headers["origin"] = "celery-beat"
        if expires_s is not None:
            # Subtract the delay, because Dwell measures the TTL from the time that the message becomes ready.
            outgoing.properties["expiration"] = round((expires_s - delay_s) * 1000)
        return ScheduleSpec(when, exchange, key, outgoing, delay_s)

    def tick(self, *_: Any, **__: Any) -> float:
        """Returns the maximum sleep interval. Does not send any tasks, because the broker fires the schedules."""
        return float(self.max_interval)

    @property
    def info(self) -> str:
        """The line that describes this scheduler in the Celery beat startup banner."""
        return "    . schedules -> stored in the broker (they fire even if beat is not running)"


class _CapturingChannel(Channel):
    """A channel that captures a task instead of publishing it."""

    captured: tuple[str, str, OutgoingMessage]

    def basic_publish(
        self, message: OutgoingMessage, exchange: str = "", routing_key: str = "", mandatory: bool = False, **_: Any
    ) -> None:
        """Stores the message in `captured` if it is a task."""
        if message.is_task:
            self.captured = exchange or "", routing_key or "", message


def _schedule_name(name: str) -> str:
    """Returns a valid, unique schedule name. Celery names an entry after its arguments, which can be any text."""
    encoded = name.encode()
    cleaned = "".join(" " if unicodedata.category(one) == "Cc" else one for one in name).encode()
    if cleaned == encoded and len(encoded) <= _NAME_BYTES_MAX:
        return name
    suffix = "~" + hashlib.sha256(encoded).hexdigest()[:16]
    return cleaned[: _NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix


def _recurrence(entry: Any) -> Recurrence:
    when = entry.schedule
    if getattr(when, "nowfun", None):
        raise _unsupported(entry, "the broker cannot use a custom `nowfun`")
    if isinstance(when, schedules.crontab):
        return dwell.cron(_expression(entry), str(when.tz))
    if type(when) is schedules.schedule:
        if when.run_every < _INTERVAL_MIN:
            raise _unsupported(entry, f"the interval must be at least 100ms (got {when.run_every.total_seconds():g}s)")
        return dwell.every(when.run_every)
    raise _unsupported(entry, f"the schedule must be a crontab or an interval (got {type(when).__name__})")


def _expression(entry: Any) -> str:
    when = entry.schedule
    days, weekdays = _field(when.day_of_month, 31), _field(when.day_of_week, 7)
    if "*" not in (days, weekdays):
        # Celery requires both day fields to match.
        weekdays = f"+{weekdays}"
    return " ".join((_field(when.minute, 60), _field(when.hour, 24), days, _field(when.month_of_year, 12), weekdays))


def _field(values: set[int], many: int) -> str:
    return "*" if len(values) == many else ",".join(str(value) for value in sorted(values))


def _unsupported(entry: Any, reason: str) -> ImproperlyConfigured:
    return ImproperlyConfigured(f"beat_schedule[{entry.name!r}] is not supported by Dwell: {reason}")
