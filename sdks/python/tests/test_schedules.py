from datetime import UTC, datetime, timedelta

import pytest

import dwell


def test_schedule_reports_local_times(client: dwell.Client, queue: dwell.Queue) -> None:
    nightly = dwell.cron("30 2 * * *", "Europe/Berlin")
    schedule = client.schedule("berlin").declare(nightly, queue, b"run", misfire="skip")
    # When daylight saving time starts, 02:30 does not exist, so the schedule fires at 03:00.
    assert {f"{time:%H:%M}" for time in schedule.next(400)} == {"02:30", "03:00"}
    assert schedule.preview(nightly, 2) == schedule.next(2)
    schedule.pause()
    assert client.schedule("berlin").describe().paused
    schedule.resume()
    with pytest.raises(dwell.AlreadyExists):
        schedule.declare(nightly, queue, b"run faster")
    schedule.delete()
    with pytest.raises(dwell.NotFound):
        schedule.describe()


def test_schedule_fires_repeatedly(client: dwell.Client, queue: dwell.Queue) -> None:
    schedule = client.schedule("ticks").declare(dwell.every("100ms"), queue, {"batch": 1}, headers={"of": "tests"})
    for _ in range(3):
        message = queue.receive(wait="30s")
        assert message
        assert (message.json(), message.headers["of"]) == ({"batch": 1}, "tests")
    assert schedule.trigger().outcome == "stored"
    assert {firing.outcome for firing in schedule.describe().history} == {"stored"}
    schedule.delete()


def test_invalid_cron_expression_is_explained(client: dwell.Client) -> None:
    for wrong in ("61 * * * *", "*/90 * * * *", "5/0 * * * *", "MON * * * *"):
        with pytest.raises(dwell.InvalidArgument, match="minute"):
            client.schedule("wrong").preview(dwell.cron(wrong))


def test_calendar_units_are_distinguished_from_fixed_durations() -> None:
    for text in ("18 months", "1y 6mo", "P1Y6M"):
        assert dwell.every(text).definition.calendar_interval.months == 18
    for interval in ("14d", "2 weeks", "P2W", timedelta(weeks=2)):
        assert dwell.every(interval, "Europe/Berlin").definition.calendar_interval.days == 14
    assert dwell.every("1d") == dwell.every("24h")
    for wrong, zone in (("5M", None), ("P1M1D", None), ("1.5months", None), ("24h", "UTC")):
        with pytest.raises(dwell.InvalidArgument, match="`interval`"):
            dwell.every(wrong, zone)


def test_monthly_schedule_keeps_its_day_and_local_time(client: dwell.Client, queue: dwell.Queue) -> None:
    anchor = datetime(datetime.now(UTC).year + 2, 3, 31, 7, tzinfo=UTC)
    monthly = dwell.every("1month", "Europe/Berlin", anchor=anchor)
    schedule = client.schedule("invoice").declare(monthly, queue, b"run", firings_max=10, overlap="skip")
    assert schedule.declared
    assert schedule.declared.description.endswith("at most 10 times, unless the previous run is unfinished")
    assert [f"{time:%m-%d %H}" for time in schedule.declared] == ["03-31 09", "04-30 09", "05-31 09"]
    assert f"{schedule.next(100)[-1]:%m-%d %H}" == "12-31 09"
    assert schedule.describe().firings_left == 10
    schedule.delete()


def test_cron_dialect_is_translated(client: dwell.Client) -> None:
    preview = client.schedule("weekdays").preview(dwell.cron("0 0 9 ? * 2-6", dialect="quartz"), 5)
    assert preview.expression.endswith("MON-FRI")
    assert {time.isoweekday() for time in preview} == {1, 2, 3, 4, 5}


def test_schedule_can_be_declared_paused(client: dwell.Client, queue: dwell.Queue) -> None:
    client.schedule("suspended").declare(dwell.every("1h"), queue, b"run", paused=True)
    assert [info.paused for info in client.schedules("suspended")] == [True]
