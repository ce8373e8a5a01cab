"""Publishing, receiving, settling, browsing and changing single messages."""

import base64
from datetime import UTC, datetime, timedelta

import pytest

from support import eventually


def elapsed(message, start, end):
    return datetime.fromisoformat(message[end]) - datetime.fromisoformat(message[start])


def outcomes(response):
    return [result["outcome"] for result in response["results"]]


def test_an_id_in_place_of_a_sequence_number_is_explained(api, queue):
    response = api.request("GET", f"/queues/{queue}/messages/job-1")
    assert response.status_code == 400
    assert "`?id=`" in response.json()["detail"]


def test_properties_are_stored(api, queue):
    properties = {"id": "a", "body": "Grüße\n", "content_type": "text/plain", "headers": {"k": "v"}, "priority": 7}
    properties |= {"group": "g", "correlation_id": "c", "reply_to": "r"}
    sequence = api.publish(queue, delay="1h30m", ttl="PT1M", **properties)
    stored = api.get(f"/queues/{queue}/messages/{sequence}")
    assert stored == stored | properties | {"state": "scheduled", "encoding": "text", "body_bytes": 8}
    assert elapsed(stored, "published_at", "due_at").total_seconds() == pytest.approx(5400, abs=1)
    assert elapsed(stored, "due_at", "expires_at") == timedelta(minutes=1)
    assert api.receive(queue) == []


def test_a_due_time_is_converted_to_utc_and_rounded_up(api, queue):
    day = datetime.now(UTC).date() + timedelta(days=2)
    sequence = api.publish(queue, due_at=f"{day}T09:00:00.0001+02:00")
    assert api.get(f"/queues/{queue}/messages/{sequence}")["due_at"] == f"{day}T07:00:00.001Z"


@pytest.mark.parametrize("body", [b"\0", bytes(range(256)) * 2048], ids=["control", "large"])
def test_binary_bodies_use_base64(api, queue, body):
    encoded = base64.b64encode(body).decode()
    api.publish(queue, body=encoded, encoding="base64")
    [message] = api.receive(queue)
    assert (message["body"], message["encoding"], message["body_bytes"]) == (encoded, "base64", len(body))


@pytest.mark.parametrize("text", ["null", '{"b": 1.10, "a": 123456789012345678901234567890}'])
def test_json_is_stored_as_written(api, queue, text):
    headers = {"Content-Type": "application/json; charset=utf-8"}
    api.request("POST", f"/queues/{queue}/messages", data=f'{{"json": {text}}}', headers=headers)
    [message] = api.receive(queue)
    assert (message["body"], message["content_type"]) == (text, "application/json")


def test_deduplication(api, queue):
    api.publish(queue, dedupe_id="a")
    repeated = api.post(f"/queues/{queue}/messages", {"dedupe_id": "a"}, status=200)
    assert (repeated["outcome"], repeated["duplicate"]) == ("duplicate", True)
    assert api.counts(queue) == {"ready": 1}


@pytest.mark.parametrize(("action", "conflict", "body"), [("keep", "kept", "old"), ("replace", "replaced", "new")])
def test_conflicts(api, queue, action, conflict, body):
    api.publish(queue, id="a", body="old", delay="1h", on_conflict=action)
    result = api.post(f"/queues/{queue}/messages", {"id": "a", "body": "new", "delay": "1h", "on_conflict": action})
    assert result["copies"][0]["conflict"] == conflict
    assert [it["body"] for it in api.items(f"/queues/{queue}/messages", with_bodies="true")] == [body]


def test_a_batch_reports_each_outcome(api):
    queue = api.new_queue(messages_max=1)
    assert outcomes(api.post("/messages", {"messages": [{"queue": queue}] * 2})) == ["stored", "rejected"]


def test_a_failed_batch_stores_nothing(api, queue):
    api.fails(404, "not_found", "POST", "/messages", {"messages": [{"queue": queue}, {"queue": "missing"}]})
    assert api.counts(queue) == {}


def test_a_long_poll_returns_a_message_when_it_is_due(api, queue):
    sequence = api.publish(queue, delay="300ms")
    assert [message["sequence"] for message in api.receive(queue, wait="50s")] == [sequence]


def test_retry_and_acknowledgement_appear_in_the_history(api, queue):
    api.publish(queue, id="a")
    [first] = api.receive(queue)
    assert api.post(f"/queues/{queue}/nack", {"leases": [first["lease"]], "error": "busy"}) == {"lost": []}
    [second] = api.receive(queue, wait="50s")
    assert second["attempt"] == 2
    assert api.post(f"/queues/{queue}/ack", {"leases": [first["lease"], second["lease"]]}) == {"lost": [first["lease"]]}
    assert api.counts(queue) == {}
    for query in [{"id": "a"}, {"sequence": first["sequence"]}]:
        events = api.get(f"/queues/{queue}/history", **query)["events"]
        assert [event["kind"] for event in events] == ["published", "delivered", "failed", "delivered", "acknowledged"]
        assert events[2]["error"] == "busy"


def test_extend_and_snooze(api, queue):
    path = f"/queues/{queue}/messages/{api.publish(queue)}"
    leases = [message["lease"] for message in api.receive(queue)]
    assert api.post(f"/queues/{queue}/extend", {"leases": leases, "lease_timeout": "2h"}) == {"lost": []}
    assert elapsed(api.get(path), "published_at", "lease_deadline") > timedelta(hours=1)
    api.post(f"/queues/{queue}/nack", {"leases": leases, "delay": "1h", "skip_attempt_count": True})
    snoozed = api.get(path)
    assert (snoozed["state"], snoozed["attempt"]) == ("scheduled", 0)


def test_a_leased_message_is_recalled_only_with_revoke(api, queue):
    api.publish(queue, id="a")
    api.receive(queue)
    assert outcomes(api.post(f"/queues/{queue}/recall", {"id": "a"})) == ["leased"]
    assert outcomes(api.post(f"/queues/{queue}/recall", {"id": "a", "revoke": True})) == ["revoked"]
    assert outcomes(api.post(f"/queues/{queue}/recall", {"id": "b"})) == ["unknown"]
    assert api.counts(queue) == {}


@pytest.mark.parametrize(
    ("nack", "outcome"),
    [
        ({"delay": "1h"}, "retry_cancelled"),
        ({"delay": "1h", "may_be_running": True}, "revoked"),
        ({"reject": True}, "failed"),
    ],
)
def test_a_recall_is_not_done_after_a_delivery(api, queue, nack, outcome):
    api.publish(queue, id="a")
    api.post(f"/queues/{queue}/nack", {"leases": [api.receive(queue)[0]["lease"]], **nack})
    assert outcomes(api.post(f"/queues/{queue}/recall", {"id": "a"})) == [outcome]
    assert api.counts(queue) == {}


def test_a_dead_letter_is_retried_by_id_or_sequence_number(api, queue):
    origin = api.new_queue(dead_letter={"routing_key": queue})
    api.publish(origin, id="a")
    for by in ["id", "sequences"]:
        api.post(f"/queues/{origin}/nack", {"leases": [api.receive(origin)[0]["lease"]], "reject": True})
        [letter] = api.items(f"/queues/{queue}/messages", state="ready")
        target = {"id": "a", "sequences": [letter["sequence"]]}[by]
        assert outcomes(api.post(f"/queues/{queue}/retry", {by: target})) == ["done"]
        assert (api.counts(origin), api.counts(queue)) == ({"ready": 1}, {})


def test_reschedule_and_expire(api, queue):
    target = {"sequences": [api.publish(queue, delay="1h")]}
    assert outcomes(api.post(f"/queues/{queue}/reschedule", {**target, "delay": "0s"})) == ["done"]
    eventually(lambda: api.counts(queue) == {"ready": 1})
    assert outcomes(api.post(f"/queues/{queue}/expire", target)) == ["done"]
    assert api.get(f"/queues/{queue}")["totals"]["expired"] == 1


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, "543210"),
        ({"header": "odd=1"}, "531"),
        ({"id": "id-0"}, "024"),
        ({"id": "x"}, ""),
        ({"state": "ready"}, ""),
    ],
)
def test_browsing_in_pages(api, queue, query, expected):
    for n in range(6):
        api.publish(queue, body=str(n), id=f"id-{n % 2}", headers={"odd": str(n % 2)}, delay=f"{9 - n}h")
    path = f"/queues/{queue}/messages"
    assert "".join(it["body"] for it in api.items(path, page_size=2, with_bodies="true", **query)) == expected
    assert [it["body"] for it in api.get(path, page_size=2, **query)["messages"]] == [None] * len(expected[:2])
