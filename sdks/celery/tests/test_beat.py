from datetime import timedelta
from typing import Any

import pytest
from celery import Celery
from celery.beat import Service
from celery.exceptions import ImproperlyConfigured
from celery.schedules import BaseSchedule, crontab

import dwell
from tasks import app

SOON_S = 30


class Sunset(BaseSchedule):
    """A stand-in for Celery's `solar` schedule, which requires an astronomy library."""


def start_beat(app: Celery = app, /, **entries: dict[str, Any]) -> None:
    """Starts beat with the given entries, then stops it."""
    app.conf.beat_schedule = entries
    Service(app, scheduler_cls="dwell").get_scheduler().close()


def kept(client: dwell.Client, app: Celery = app) -> dict[str, dwell.ScheduleInfo]:
    return {info.name.rpartition("/")[2]: info for info in client.schedules(f"celery-beat/{app.main}/")}


@pytest.mark.usefixtures("running")
def test_schedule_fires_without_beat_until_entry_is_removed(client: dwell.Client) -> None:
    ids = client.queue("ids").declare()
    often = {"task": "tasks.record_id", "schedule": timedelta(milliseconds=200)}
    start_beat(often=often)
    messages = [ids.receive(wait=SOON_S) for _ in range(3)]
    assert len({message.json()[0] for message in messages if message}) == 3
    definition = kept(client)["often"].definition
    start_beat(often=often, rarely={"task": "tasks.record_id", "schedule": 3600})
    assert kept(client)["often"].definition == definition
    assert kept(client)["often"].fired >= 3
    start_beat(rarely={"task": "tasks.record_id", "schedule": 3600})
    assert "often" not in kept(client)


def test_crontab_due_times_match_celery(client: dwell.Client) -> None:
    viennese = Celery("viennese", broker="dwell://", set_as_current=False)
    viennese.conf.timezone = "Europe/Vienna"
    start_beat(
        viennese,
        workdays={"task": "report", "schedule": crontab("*/20", "8-9", day_of_week="mon-fri")},
        wednesday={"task": "report", "schedule": crontab(0, 9, day_of_week="wed", day_of_month="2-8")},
    )
    cron = {name: info.definition.cron for name, info in kept(client, viennese).items()}
    assert {name: (one.expression, one.time_zone) for name, one in cron.items()} == {
        "celery.backend_cleanup": ("0 4 * * *", "Europe/Vienna"),
        "workdays": ("0,20,40 8,9 * * MON,TUE,WED,THU,FRI", "Europe/Vienna"),
        "wednesday": ("0 9 2,3,4,5,6,7,8 * +WED", "Europe/Vienna"),
    }


def test_changed_entry_gets_the_next_version(client: dwell.Client) -> None:
    for seconds, version in ((3600, 0), (7200, 1), (7200, 1), (3600, 2)):
        start_beat(changing={"task": "tasks.record_id", "schedule": seconds})
        info = kept(client)["changing"]
        assert (info.definition.interval.every_ms, info.version) == (seconds * 1000, version)
    start_beat()


def test_time_options_are_relative_to_firing(client: dwell.Client) -> None:
    options = {"queue": "notes", "expires": 60, "countdown": 5, "priority": 3}
    start_beat(one={"task": "tasks.add", "schedule": 3600, "args": (1, 2), "options": options})
    message = kept(client)["one"].definition.message
    assert (message.routing_key, message.message.priority) == ("notes", 3)
    assert (message.timing.delay_ms, message.timing.ttl_ms) == (5_000, 55_000)
    start_beat()


def test_unsupported_entry_is_reported_and_the_others_are_synchronized(client: dwell.Client) -> None:
    hourly = {"task": "tasks.record_id", "schedule": 3600}
    for unsupported in (Sunset(), timedelta(days=9999), 0.05):
        start_beat(evening=hourly, removed=hourly)
        with pytest.raises(ImproperlyConfigured, match="'evening'"):
            start_beat(evening=hourly | {"schedule": unsupported}, added=hourly)
        assert kept(client).keys() & {"evening", "added", "removed"} == {"evening", "added"}
    start_beat()


@pytest.mark.usefixtures("client")
def test_unnamed_application_is_rejected() -> None:
    with pytest.raises(ImproperlyConfigured, match="a name"):
        start_beat(Celery(broker="dwell://", set_as_current=False))


def test_any_entry_name_gets_its_own_stable_schedule(client: dwell.Client) -> None:
    wordy = Celery("wordy", broker="dwell://", set_as_current=False)
    wordy.conf.result_expires = None
    entries = {name: {"task": "report", "schedule": 3600} for name in ("ä" * 300, "ä" * 301, "a\nb", "a b")}
    start_beat(wordy, **entries)
    names = set(kept(client, wordy))
    assert len(names) == len(entries)
    start_beat(wordy, **entries)
    assert set(kept(client, wordy)) == names
