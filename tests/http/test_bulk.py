"""Bulk operations and dead letters."""

import json

import pytest

from support import eventually, unique

NDJSON = "application/x-ndjson"


def reject(api, queue, reason, count):
    api.publish_all(queue, [{"body": reason}] * count)
    leases = [message["lease"] for message in api.receive(queue, messages_max=count)]
    api.post(f"/queues/{queue}/nack", {"leases": leases, "reject": True, "error": reason})


@pytest.mark.parametrize(
    ("action", "options", "counts"),
    [("recall", {}, {"ready": 1}), ("reschedule", {"delay": "1h"}, {"ready": 1, "scheduled": 2})],
)
def test_a_dry_run_predicts_the_outcome(api, queue, action, options, counts):
    api.publish_all(queue, [{"headers": {"tenant": tenant}} for tenant in "aaab"])
    api.receive(queue)
    request = {"filter": {"headers": {"tenant": "a"}}, **options}
    for dry_run, mutated, expected in [(True, 0, {"ready": 3}), (False, 2, counts)]:
        result = api.post(f"/queues/{queue}/bulk/{action}", {**request, "dry_run": dry_run})
        assert result == result | {"done": True, "matched": 3, "skipped": 1, "leased": 1, "mutated": mutated}
        assert api.counts(queue) == {"leased": 1, **expected}


@pytest.mark.parametrize("selection", [None, {"filter": {}}, {"filter": {"headers": {}, "states": []}}])
def test_an_empty_selection_does_not_purge(api, queue, selection):
    assert "`all`" in api.fails(400, "invalid_argument", "POST", f"/queues/{queue}/bulk/recall", selection)


def test_progress_is_streamed(api, queue):
    for _ in range(3):
        api.publish_all(queue, [{"delay": "1h"}] * 1000)
    response = api.request("POST", f"/queues/{queue}/bulk/recall", {"all": True}, headers={"Accept": NDJSON})
    assert response.headers["Content-Type"] == NDJSON
    *earlier, last = map(json.loads, response.text.splitlines())
    assert {line["done"] for line in earlier} == {False}
    assert any(0 < line["mutated"] < 3000 for line in earlier)
    assert (last["done"], last["mutated"], api.counts(queue)) == (True, 3000, {})


def test_a_stream_that_cannot_start_has_an_error_status(api):
    api.fails(404, "not_found", "POST", "/queues/missing/bulk/recall", {"all": True}, headers={"Accept": NDJSON})


def test_dead_letters_are_grouped_and_retried_by_error(api, queue):
    origin = api.new_queue(dead_letter={"routing_key": queue})
    reject(api, origin, "declined", 2)
    reject(api, origin, "timeout", 3)
    api.publish(queue, body="not a dead letter")
    eventually(lambda: {"name": queue, "ready": 6, "retained": 0, "failed": 0} in api.get("/dead-letters")["queues"])
    groups = api.get(f"/errors?queue={queue}")["groups"]
    summary = [(it["latest"]["queue"], it["latest"]["reason"], it["pattern"], it["messages"]) for it in groups]
    assert summary == [(origin, "rejected", "timeout", 3), (origin, "rejected", "declined", 2)]

    path = f"/queues/{queue}/bulk/retry"
    assert api.post(path, {"filter": {"error_group": groups[1]["id"]}})["mutated"] == 2
    assert [message["body"] for message in api.receive(origin, messages_max=10)] == ["declined"] * 2
    rest = api.post(path, {"all": True})
    assert (rest["mutated"], rest["matched"], rest["skipped"]) == (3, 3, 0)
    assert api.get(f"/errors?queue={origin}")["groups"] == []
    assert api.post(f"/queues/{queue}/bulk/move", {"all": True, "to_queue": origin})["mutated"] == 1


def test_a_move_needs_a_destination_and_counts_what_does_not_fit(api, queue):
    destination = api.new_queue(messages_max=2)
    api.publish_all(queue, [{}] * 3)
    path = f"/queues/{queue}/bulk/move"
    assert "to_queue" in api.fails(400, "invalid_argument", "POST", path, {"all": True})
    for dry_run, mutated in [(True, 0), (False, 2)]:
        result = api.post(path, {"all": True, "to_queue": destination, "dry_run": dry_run})
        assert result == result | {"matched": 3, "mutated": mutated, "skipped": 1, "queue_full": 1}
    assert api.get(f"/queues/{queue}")["totals"]["moved"] == 2


def test_a_recall_counts_the_jobs_that_had_run(api, queue):
    reject(api, queue, "timeout", 2)
    api.publish(queue)
    api.post(f"/queues/{queue}/nack", {"leases": [api.receive(queue)[0]["lease"]], "delay": "1h"})
    result = api.post(f"/queues/{queue}/bulk/reschedule", {"filter": {"states": ["failed"]}, "delay": "0s"})
    assert result == result | {"mutated": 0, "skipped": 2, "failed": 2}
    result = api.post(f"/queues/{queue}/bulk/recall", {"all": True})
    assert result == result | {"mutated": 3, "retries_cancelled": 1, "failed_removed": 2, "skipped": 0}


def test_held_messages_name_their_holding_queue(api, queue):
    exchange = unique("exchange")
    holding_queue = f"{exchange}@delayed"
    api.put(f"/exchanges/{exchange}", {"kind": "fanout", "routes_when_due": True})
    for name in [queue, api.new_queue()]:
        api.post(f"/exchanges/{exchange}/bindings", {"queue": name})
    api.post(f"/exchanges/{exchange}/messages", {"id": "a", "delay": "1h"})
    [single] = api.post(f"/queues/{queue}/recall", {"id": "a"})["results"]
    assert (single["outcome"], single["holding_queue"]) == ("held", holding_queue)
    bulk = api.post(f"/queues/{queue}/bulk/recall", {"all": True})
    assert bulk == bulk | {"mutated": 0, "skipped": 1, "held": 1, "holding_queues": [holding_queue]}
    assert api.post(f"/queues/{holding_queue}/bulk/recall", {"all": True})["mutated"] == 1


def test_a_group_without_an_error_matches_no_other_group(api, queue):
    origin = api.new_queue(dead_letter={"routing_key": queue})
    reject(api, origin, "timeout", 2)
    reject(api, origin, "", 1)
    _, group = api.get(f"/errors?queue={queue}")["groups"]
    retried = api.post(f"/queues/{queue}/bulk/retry", {"filter": {"error_group": group["id"]}})
    assert (group["pattern"], retried["mutated"]) == (None, 1)
    assert api.counts(queue) == {"ready": 2}


def test_dead_letters_are_found_while_retained_and_behind_an_exchange(api, queue):
    exchange = unique("exchange")
    origin = api.new_queue(dead_letter={"exchange": exchange})
    reject(api, origin, "timeout", 1)
    assert {"name": origin, "ready": 0, "retained": 1, "failed": 0} in api.get("/dead-letters")["queues"]
    api.put(f"/exchanges/{exchange}", {"kind": "fanout"})
    api.post(f"/exchanges/{exchange}/bindings", {"queue": queue})
    eventually(lambda: {"name": queue, "ready": 1, "retained": 0, "failed": 0} in api.get("/dead-letters")["queues"])
