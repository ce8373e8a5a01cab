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
    for wrong in ("61 * * * *", "*/90 * * * *", "5/15 * * * *", "MON * * * *"):
        with pytest.raises(dwell.InvalidArgument, match="minute"):
            client.schedule("wrong").preview(dwell.cron(wrong))
