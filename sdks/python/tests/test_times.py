import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import dwell
from dwell.duration_text import parse_nanoseconds
from dwell.times import epoch_milliseconds, from_epoch_milliseconds, milliseconds


@pytest.mark.parametrize(
    ("duration", "expected_ms"),
    [("250ms", 250), ("15m", 900_000), ("1h 30m", 5_400_000), ("1.5s", 1500), (2, 2000), (0.0001, 1), (0, 0)],
)
def test_duration_accepts_strings_and_seconds(duration: dwell.times.Duration, expected_ms: int) -> None:
    assert milliseconds(duration, "delay") == expected_ms


def test_duration_accepts_timedelta() -> None:
    assert milliseconds(timedelta(days=2, microseconds=1500), "delay") == 172_800_002


def test_duration_text_passes_the_shared_vectors() -> None:
    vectors = (Path(__file__).parents[2] / "conformance/durations.txt").read_text(encoding="utf-8")
    for expected, texts in (line.split(" <- ") for line in vectors.splitlines() if not line.startswith("#")):
        for text in texts.split("|"):
            if expected.isdigit():
                assert parse_nanoseconds(text) == int(expected), text
            else:
                with pytest.raises(dwell.InvalidArgument, match=re.escape(f"`delay` {expected}")):
                    milliseconds(text, "delay")


@pytest.mark.parametrize("duration", [-3, timedelta(seconds=-1), "-3s", -0.0001])
def test_negative_duration_is_rejected(duration: dwell.times.Duration) -> None:
    with pytest.raises(dwell.InvalidArgument, match="must not be negative"):
        milliseconds(duration, "delay")


def test_naive_datetime_is_rejected_and_aware_one_round_trips() -> None:
    with pytest.raises(dwell.InvalidArgument, match="zone"):
        epoch_milliseconds(datetime(2030, 1, 1), "due_at")
    with pytest.raises(dwell.InvalidArgument, match="`due_at` must be a datetime"):
        epoch_milliseconds("2030-01-01T12:00:00Z", "due_at")  # type: ignore[arg-type]
    time = datetime(2030, 1, 1, 12, 0, 0, 7000, tzinfo=UTC)
    assert from_epoch_milliseconds(epoch_milliseconds(time, "due_at")) == time
    assert from_epoch_milliseconds(epoch_milliseconds(time, "due_at"), 3600).hour == 13
