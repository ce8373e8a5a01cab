from datetime import UTC, datetime, timedelta

import pytest

import dwell

DAILY = dwell.WeeklyPeriod(
    ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"), "09:00", "17:00"
)


def test_a_calendar_is_declared_previewed_updated_and_deleted(client: dwell.Client) -> None:
    midnight = datetime(datetime.now(UTC).year + 1, 1, 1, tzinfo=UTC)
    half_day = dwell.DateEntry(midnight.date(), periods=(dwell.DatePeriod("09:00", "12:00"),), name="New Year")
    office = client.calendar("half-day").declare([DAILY], "Europe/Berlin", dates=[half_day], version=1)
    info = office.describe()
    assert (info.weekly, info.dates, info.version) == ((DAILY,), (half_day,), 1)

    preview = office.preview(start_at=midnight, working_time="4h")
    assert preview.openings == (dwell.Opening(midnight + timedelta(hours=8), midnight + timedelta(hours=11)),)
    assert f"{preview.due_at:%d %H:%M%z}" == "02 10:00+0100"
    preview = office.preview(start_at=midnight, working_days=2, time_zone="Asia/Tokyo")
    assert f"{preview.due_at:%d %H:%M%z}" == "03 09:00+0900"

    with pytest.raises(dwell.AlreadyExists):
        office.declare([DAILY], version=1)
    office.declare([DAILY], last_year_covered=2020, version=2)
    assert [len(calendar.warnings) for calendar in client.calendars(office.name)] == [1]

    office.delete()
    with pytest.raises(dwell.NotFound):
        office.describe()


def test_a_closed_queue_reports_its_opening(client: dwell.Client, queue: dwell.Queue) -> None:
    today = datetime.now(UTC).date()
    holidays = [dwell.DateEntry(today + timedelta(days=days)) for days in range(3)]
    calendar = client.calendar(queue.name).declare([DAILY], dates=holidays)
    queue.update(calendar=calendar.name)
    info = queue.describe()
    assert (info.status, info.opens_at) == ("closed", calendar.preview().due_at)
    assert calendar.describe().queues == (queue.name,)
    with pytest.raises(dwell.FailedPrecondition):
        calendar.delete()


def test_a_pause_ends_at_a_time(queue: dwell.Queue) -> None:
    end = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    queue.update(paused_until=end)
    assert queue.describe().opens_at == end
    queue.update(paused_until=None)
    assert queue.describe().opens_at is None
    with pytest.raises(dwell.InvalidArgument, match="`paused_until` must be a datetime"):
        queue.update(paused_until="1h")  # type: ignore[arg-type]
