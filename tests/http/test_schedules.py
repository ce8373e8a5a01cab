"""Recurring schedules."""

from datetime import UTC, datetime

import pytest

from support import unique

YEAR = datetime.now(UTC).year + 2
JANUARY, JULY = f"{YEAR}-01-01T00:00:00.000Z", f"{YEAR}-07-01T00:00:00.000Z"


@pytest.fixture
def path(api):
    """The path for a schedule that the test creates."""
    path = f"/schedules/{unique('schedule')}"
    yield path
    api.delete(path, status=204)
    api.fails(404, "not_found", "GET", path)


@pytest.mark.parametrize(
    "definition",
    [
        {"cron": "0 9 * * *", "time_zone": "Europe/Vienna", "jitter": "1m", "overlap": "skip"},
        {"every": "90m"},
        {"every": "1h", "anchor": JANUARY, "misfire": "all", "misfires_max": 3, "misfire_after": "5m"},
        {"every_days": 2, "time_zone": "Asia/Tokyo", "start_at": JANUARY, "end_at": JULY},
        {"every_months": 1, "firings_max": 4},
        {"dates": [JANUARY, JULY]},
    ],
)
def test_a_definition_can_be_sent_back(api, queue, path, definition):
    message = {"queue": queue, "body": "AAE=", "encoding": "base64", "headers": {"k": "v"}, "delay": "1m", "ttl": "1h"}
    message |= {"id": "a", "priority": 2, "group": "g"}
    for status in [201, 200]:
        api.put(path, {**definition, "message": message}, status=status)
    stored = api.get(path)["definition"]
    assert stored == stored | definition
    assert stored["message"] == stored["message"] | message
    api.put(path, stored, status=200)
    assert api.get(path)["definition"] == stored


def test_a_dialect_keeps_its_meaning_when_sent_back(api, queue, path):
    api.put(path, {"cron": "0 0 9 ? * 2", "dialect": "quartz", "message": {"queue": queue}})
    api.put(path, api.get(path)["definition"], status=200)
    assert datetime.fromisoformat(api.get(path)["next_due_at"]).strftime("%a %H") == "Mon 09"


def test_changing_a_definition_requires_a_higher_version(api, queue, path):
    api.put(path, {"dates": [JULY], "message": {"queue": queue}})
    changed = {"every": "100ms", "firings_max": 1, "message": {"queue": queue, "json": [1]}}
    api.fails(409, "already_exists", "PUT", path, changed)
    api.put(path, changed, version=1, status=200)
    assert [message["body"] for message in api.receive(queue, wait="50s")] == ["[1]"]


def test_pause_resume_and_trigger(api, queue, path):
    api.put(path, {"dates": [JULY], "message": {"queue": queue}})
    for action, expected in [("pause", (True, None)), ("resume", (False, JULY))]:
        api.post(f"{path}/{action}", status=204)
        schedule = api.get(path)
        assert (schedule["paused"], schedule["next_due_at"]) == expected
    firing = api.post(f"{path}/trigger")
    [message] = api.receive(queue)
    assert (firing["outcome"], firing["sequences"], firing["due_at"]) == ("stored", [message["sequence"]], None)
    assert api.get(path)["history"] == [firing]


def test_listing_in_pages(api, queue):
    names = [f"{queue}-{n}" for n in range(3)]
    for name in [*names, f"x-{queue}"]:
        api.put(f"/schedules/{name}", {"dates": [JULY], "message": {"queue": queue}})
    assert [it["name"] for it in api.items("/schedules", prefix=queue, page_size=2)] == names


def test_a_preview_shows_daylight_saving_time(api):
    definition = {"cron": "0 9 1 1,7 *", "time_zone": "Europe/Vienna", "start_at": JANUARY}
    assert api.post("/schedule-preview", definition, next_max=2)["next_due"] == [
        {"at": f"{YEAR}-01-01T08:00:00.000Z", "utc_offset_seconds": 3600},
        {"at": f"{YEAR}-07-01T07:00:00.000Z", "utc_offset_seconds": 7200},
    ]
