import json
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import pytest

from dwell_celery.envelope import OutgoingMessage, options

NOW = datetime.now(UTC)
HOUR = timedelta(hours=1)


def task(**headers: Any) -> OutgoingMessage:
    return OutgoingMessage(b"", {"task": "add", "id": "7", **headers}, {}, "application/json", "utf-8", 0)


@pytest.mark.parametrize(
    "eta", [NOW + HOUR, (NOW + HOUR).astimezone(timezone(HOUR)), (NOW + HOUR).replace(tzinfo=None)]
)
def test_eta_sets_delivery_time_and_defaults_to_utc(eta: datetime) -> None:
    assert options(task(eta=eta.isoformat()))["due_at"] == NOW + HOUR


@pytest.mark.parametrize(
    "eta", [None, (NOW - HOUR).isoformat(), (NOW - 99999 * HOUR).isoformat()], ids=["none", "lately", "long ago"]
)
def test_past_eta_is_delivered_immediately(eta: str | None) -> None:
    assert "due_at" not in options(task(eta=eta))


def test_expiry_is_set_unless_out_of_range() -> None:
    assert options(task(expires=(NOW + HOUR).isoformat()))["expires_at"] == NOW + HOUR
    assert "expires_at" not in options(task(expires="2999-01-01T00:00:00+00:00"))


def test_task_that_expires_before_its_eta_expires_on_arrival() -> None:
    found = options(task(eta=(NOW + HOUR).isoformat(), expires=(NOW + HOUR).isoformat()))
    assert "due_at" not in found
    assert found["expires_at"] < NOW


def test_task_id_and_string_headers_are_preserved() -> None:
    found = options(task(root_id="6", retries=0))
    assert found["id"] == "7"
    assert {"task": "add", "id": "7", "root_id": "6"}.items() <= found["headers"].items()


@pytest.mark.parametrize("name", ["x-delay", "x-dwell-delay", "x-dwell-dealy", "x-opt-delivery-delay"])
def test_a_numeric_delay_header_is_not_hidden_from_the_server(name: str) -> None:
    assert options(task(**{name: 5000}))["headers"][name] == "5000"


def test_non_amqp_properties_are_omitted() -> None:
    outgoing = OutgoingMessage(b"", {}, {"delivery_mode": 2, "sender": object()}, "application/json", "utf-8", 0)
    assert json.loads(options(outgoing)["headers"]["kombu"])["properties"] == {"delivery_mode": 2}
