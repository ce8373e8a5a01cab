"""Checks that errors name the caller's parameter rather than a protobuf field."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import grpc
import pytest

import dwell
from dwell.v1 import errors_pb2
from dwell.wire.status import from_failure, from_status

_CASES: list[tuple[Callable[[dwell.Queue], object], str]] = [
    (lambda queue: queue.publish(b"", delay=-5), "`delay` must not be negative (got -5s)"),
    (lambda queue: queue.publish(b"", delay="-5s"), "`delay` must not be negative (got -5s)"),
    (lambda queue: queue.publish(b"", delay=timedelta(seconds=-5)), "`delay` must not be negative (got -5s)"),
    (lambda queue: queue.publish(b"", delay=float("nan")), "`delay` must be finite (got nan)"),
    (lambda queue: queue.publish(b"", delay=float("inf")), "`delay` must be finite (got inf)"),
    (lambda queue: queue.call(b"", timeout=0), "`timeout` must be at least 1ms (got 0s)"),
    (lambda _: dwell.Retry(after=4e9), "`after` must be at most 10 years (got 4000000000s)"),
    (lambda _: dwell.Retry(after=-1.5), "`after` must not be negative (got -1.5s)"),
]


@pytest.mark.parametrize(("call", "expected"), _CASES)
def test_duration_error_names_parameter(
    queue: dwell.Queue, call: Callable[[dwell.Queue], object], expected: str
) -> None:
    with pytest.raises(dwell.InvalidArgument) as error:
        call(queue)
    assert str(error.value) == expected


@pytest.mark.parametrize("option", ["dely", "exchange", "mandatory"])
def test_unknown_option_is_named(queue: dwell.Queue, option: str) -> None:
    options: dict[str, Any] = {option: 1}
    with pytest.raises(TypeError, match=f"^unknown message option '{option}'; expected one of .*delay"):
        queue.publish(b"", **options)
    with pytest.raises(TypeError, match=f"^unknown condition '{option}'"):
        queue.search(**options)


def test_message_id_can_be_positional(queue: dwell.Queue) -> None:
    queue.publish("later", id="a", delay="1h")
    assert queue.reschedule("a", delay="2h")
    assert [message.text() for message in queue.get("a")] == ["later"]
    assert queue.retry("b").outcome == "unknown"
    assert queue.recall("a")


def test_durations_at_the_limit_are_accepted(queue: dwell.Queue) -> None:
    queue.update(lease_timeout="100ms", work_timeout=0, aging=0, dedupe_window="7d")
    queue.publish(b"", delay="3650d", ttl="1ms")
    assert queue.forecast("3650d").due == 1


@pytest.mark.parametrize(
    ("field", "expected"),
    [
        ("messages[3].timing.due_at_ms", "due_at"),
        ("attach.credit", "prefetch"),
        ("settings.backoff.cap_ms", "backoff.cap"),
    ],
)
def test_field_paths_are_replaced_with_parameter_names(field: str, expected: str) -> None:
    failure = errors_pb2.Failure(reason=errors_pb2.ERROR_REASON_INVALID_FIELD)
    failure.field_violations.add(field=field, description="is invalid")
    error = from_failure(failure)
    assert (error.reason, str(error)) == ("INVALID_FIELD", f"`{expected}` is invalid")


def test_unknown_call_names_the_remedy() -> None:
    assert "upgrade all nodes" in str(from_status(grpc.aio.AioRpcError(grpc.StatusCode.UNIMPLEMENTED, (), ())))


@pytest.mark.parametrize("name", ["RST_STREAM", "message larger than max"])
def test_text_of_an_error_does_not_affect_its_type(client: dwell.Client, name: str) -> None:
    with pytest.raises(dwell.NotFound) as error:
        client.queue(name).describe()
    assert (error.value.reason, error.value.metadata["queue"]) == ("QUEUE_NOT_FOUND", name)


def test_oversized_request_is_not_retried(queue: dwell.Queue) -> None:
    with pytest.raises(dwell.InvalidArgument):
        queue.publish(bytes(65 * 1024 * 1024))


def test_server_error_names_parameter(queue: dwell.Queue) -> None:
    with pytest.raises(dwell.InvalidArgument, match=r"^`due_at` "):
        queue.publish(b"", due_at=datetime(2999, 1, 1, tzinfo=UTC))
    with pytest.raises(dwell.InvalidArgument, match=r"^`priority` "):
        queue.publish(b"", priority=256)
    with pytest.raises(dwell.InvalidArgument, match=r"^`delay` "):
        queue.publish(b"", delay="3650d 1ms")
    with pytest.raises(dwell.InvalidArgument, match=r"^`ttl` "):
        queue.publish(b"", ttl=0)


def test_server_checks_ranges(client: dwell.Client, queue: dwell.Queue) -> None:
    schedule = client.schedule(queue.name)
    calls: dict[str, Callable[[], object]] = {
        "delay": lambda: queue.reschedule(id="a", delay=4e9),
        "wait": lambda: queue.receive(wait="2m"),
        "session_timeout": lambda: next(iter(queue.consume(session_timeout="2d"))),
        "span": lambda: client.timeline(0),
        "idle_ttl": lambda: client.policy(queue.name).set("^$", idle_ttl=0),
        "interval": lambda: schedule.declare(dwell.every(0), queue, b""),
        "months": lambda: schedule.declare(dwell.every("11y"), queue, b""),
        "jitter": lambda: schedule.declare(dwell.every("9d"), queue, b"", jitter="2d"),
        "misfires_max": lambda: schedule.declare(dwell.every("1d"), queue, b"", misfire="all"),
    }
    for name, call in calls.items():
        with pytest.raises(dwell.InvalidArgument, match=f"^`{name}` ") as error:
            call()
        assert error.value.reason == "INVALID_FIELD"
