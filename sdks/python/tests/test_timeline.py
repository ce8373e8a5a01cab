"""Checks the timeline of due messages and schedule firings."""

from datetime import UTC, datetime, timedelta

import pytest

import dwell


def test_messages_and_firings_fall_into_their_buckets(client: dwell.Client, queue: dwell.Queue) -> None:
    start = datetime.now(UTC).replace(microsecond=0) + timedelta(days=10)
    due = start + timedelta(hours=5)
    for at in (start - timedelta(days=1), due, due, start + timedelta(days=2)):
        queue.publish(b"", due_at=at)
    client.schedule(queue.name).declare(dwell.dates([due]), queue, b"")

    timeline = client.timeline("1d", queue=queue.name, start=start, time_zone="Asia/Kathmandu")
    [bucket] = [bucket for bucket in timeline.buckets if bucket.messages or bucket.firings]
    assert (bucket.messages, bucket.firings) == (2, 1)
    assert bucket.start <= due < bucket.end
    assert (timeline.unit, bucket.start.strftime("%M:%S%z")) == ("hour", "00:00+0545")
    assert len(timeline.buckets) <= 25
    assert timeline.queues == {queue.name: 2}
    assert client.timeline("1d", start=start).queues[queue.name] == 2


def test_invalid_arguments_are_rejected(client: dwell.Client) -> None:
    with pytest.raises(dwell.NotFound):
        client.timeline("1d", queue="no-such-queue")
    with pytest.raises(dwell.InvalidArgument, match="500 buckets"):
        client.timeline("1d", unit="minute")
    with pytest.raises(dwell.InvalidArgument, match="time_zone"):
        client.timeline("1d", time_zone="Kathmandu")
