from __future__ import annotations

import json
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from dwell_celery.envelope import Letter, options

NOW = datetime.now(timezone.utc)
HOUR = timedelta(hours=1)


def task(**headers: Any) -> Letter:
    return Letter(b"", {"task": "add", "id": "7", **headers}, {}, "application/json", "utf-8", 0)


@pytest.mark.parametrize(
    "eta", [NOW + HOUR, (NOW + HOUR).astimezone(timezone(HOUR)), (NOW + HOUR).replace(tzinfo=None)]
)
def test_a_task_is_delivered_at_its_eta_which_is_utc_if_it_names_no_zone(eta: datetime) -> None:
    assert options(task(eta=eta.isoformat()))["at"] == NOW + HOUR


@pytest.mark.parametrize(
    "eta", [None, (NOW - HOUR).isoformat(), (NOW - 99999 * HOUR).isoformat()], ids=["none", "lately", "long ago"]
)
def test_a_task_whose_eta_has_passed_is_delivered_at_once(eta: str | None) -> None:
    assert "at" not in options(task(eta=eta))


def test_a_task_expires_at_its_time_unless_that_is_too_far_away_to_matter() -> None:
    assert options(task(expires=(NOW + HOUR).isoformat()))["expire_at"] == NOW + HOUR
    assert "expire_at" not in options(task(expires="2999-01-01T00:00:00+00:00"))


def test_the_id_of_a_task_is_that_of_its_message_and_texts_stay_headers() -> None:
    found = options(task(root_id="6", retries=0))
    assert found["id"] == "7"
    assert {"task": "add", "id": "7", "root_id": "6"}.items() <= found["headers"].items()


def test_properties_that_amqp_does_not_have_are_left_out() -> None:
    letter = Letter(b"", {}, {"delivery_mode": 2, "sender": object()}, "application/json", "utf-8", 0)
    assert json.loads(options(letter)["headers"]["kombu"])["properties"] == {"delivery_mode": 2}
