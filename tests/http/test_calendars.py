"""Calendars of opening hours, holidays and working days."""

from datetime import UTC, date, datetime, timedelta

import pytest

from support import unique

NEW_YEAR = date(datetime.now(UTC).year + 2, 1, 1)
FRIDAY = NEW_YEAR + timedelta(days=(4 - NEW_YEAR.weekday()) % 7)
MONDAY, TUESDAY, WEDNESDAY = (FRIDAY + timedelta(days=days) for days in [3, 4, 5])
HOURS = {"days": ["monday", "tuesday", "wednesday", "thursday", "friday"], "start": "09:00", "end": "17:00"}
OFFICE = {"time_zone": "Europe/Berlin", "weekly": [HOURS], "dates": [{"date": str(MONDAY), "name": "Holiday"}]}


@pytest.fixture
def name(api):
    """The name of a calendar with the definition `OFFICE` and version 1."""
    name = unique("calendar")
    api.put(f"/calendars/{name}", OFFICE, version=1, status=201)
    yield name
    api.delete(f"/calendars/{name}", status=204)
    api.fails(404, "not_found", "GET", f"/calendars/{name}")


def berlin(day, hour):
    """Returns the JSON form of an hour in Berlin's winter."""
    return {"at": f"{day}T{hour - 1:02}:00:00.000Z", "utc_offset_seconds": 3600}


def test_a_definition_can_be_sent_back(api, name):
    stored = api.get(f"/calendars/{name}")["definition"]
    dates = [{"date": str(MONDAY), "name": "Holiday", "periods": []}]
    assert stored == OFFICE | {"dates": dates, "last_year_covered": None}
    assert not api.put(f"/calendars/{name}", stored, version=1, status=200)["updated"]


def test_the_highest_version_applies(api, name):
    path = f"/calendars/{name}"
    changed = OFFICE | {"time_zone": "Asia/Tokyo"}
    assert "higher version" in api.fails(409, "already_exists", "PUT", f"{path}?version=1", changed)
    assert api.put(path, changed, version=2, status=200)["updated"]
    assert api.put(path, OFFICE, version=1, status=200)["superseded"]

    calendar = api.get(path)
    assert (calendar["version"], calendar["definition"]["time_zone"]) == (2, "Asia/Tokyo")


def test_a_calendar_in_use_cannot_be_deleted(api, name):
    queue = api.new_queue(calendar=name)
    assert api.get(f"/calendars/{name}")["queues"] == [queue]
    api.fails(409, "failed_precondition", "DELETE", f"/calendars/{name}")
    api.patch(f"/queues/{queue}", {"calendar": None})


def test_listing_shows_dates_that_have_run_out(api):
    prefix = unique("calendar")
    for index, year in enumerate([None, 2020, NEW_YEAR.year]):
        api.put(f"/calendars/{prefix}-{index}", {"weekly": [HOURS], "last_year_covered": year})
    assert [len(calendar["warnings"]) for calendar in api.items("/calendars", prefix=prefix, page_size=2)] == [0, 1, 0]


def test_a_preview_shows_openings_and_the_result_of_a_delay(api, name):
    path = f"/calendars/{name}/preview"
    start_at = berlin(FRIDAY, 13)["at"]
    preview = api.get(path, start_at=start_at, working_time="4h", next_max=2)
    assert preview == {
        "time_zone": "Europe/Berlin",
        "open": True,
        "openings": [
            {"start": berlin(FRIDAY, 13), "end": berlin(FRIDAY, 17)},
            {"start": berlin(TUESDAY, 9), "end": berlin(TUESDAY, 17)},
        ],
        "due": berlin(TUESDAY, 9),
        "warnings": [],
    }
    assert api.post("/calendar-preview", OFFICE, start_at=start_at, working_time="4h", next_max=2) == preview
    assert api.get(path, start_at=start_at, working_days=2)["due"] == berlin(WEDNESDAY, 13)
    assert api.get(path, start_at=start_at, time_zone="Asia/Tokyo")["due"]["at"] == f"{TUESDAY}T00:00:00.000Z"


def test_the_largest_number_of_dates_is_accepted(api):
    dates = [{"date": str(NEW_YEAR + timedelta(days=days))} for days in range(2001)]
    api.post("/calendar-preview", OFFICE | {"dates": dates[:-1]})
    assert "2000" in api.fails(400, "invalid_argument", "POST", "/calendar-preview", OFFICE | {"dates": dates})


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"weekly": [HOURS | {"days": []}]}, "weekly[0].days"),
        ({"weekly": [HOURS | {"end": "25:00"}]}, "weekly[0].end"),
        ({"dates": [{"date": "2027-02-29"}]}, "dates[0].date"),
        ({"time_zone": "Berlin"}, "time_zone"),
    ],
)
def test_an_error_names_the_json_field(api, change, field):
    assert f"`{field}`" in api.fails(400, "invalid_argument", "PUT", "/calendars/invalid", OFFICE | change)
