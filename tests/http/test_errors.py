"""Problem details for invalid requests."""

import http.client
import json
from contextlib import closing
from datetime import UTC, datetime

import pytest

from support import TIMEOUT

JSON = {"Content-Type": "application/json"}
EARLY, LATE = (f"{datetime.now(UTC).year + years}-01-01T00:00:00Z" for years in [2, 3])
PUBLISH = "POST /queues/q/messages"
PREVIEW = "POST /schedule-preview"


@pytest.mark.parametrize(
    ("route", "body", "expected"),
    [
        (PUBLISH, {"dealy": "1s"}, "`dealy` is an unknown field; expected one of `queue`, "),
        (PUBLISH, {"delay": 5}, "expected a string with a unit"),
        (PUBLISH, {"delay": "9999d"}, "`delay` must be between"),
        (PUBLISH, {"delay": "1s", "due_at": LATE}, "either `delay` or `due_at`"),
        (PUBLISH, {"due_at": "1970-01-01T00:00:00Z"}, "`due_at` must be within 10 years"),
        (PUBLISH, {"due_at": LATE[:-1]}, "with an offset"),
        (PUBLISH, {"body": {"a": 1}}, "use `json`"),
        (PUBLISH, {"body": "?", "encoding": "base64"}, "`body` is not valid Base64"),
        (PUBLISH, {"routing_key": "k"}, "`routing_key` applies only to an exchange"),
        (PUBLISH, {"queue": "other"}, "the path names the destination"),
        (PUBLISH, {"on_conflict": "keep"}, "message ID"),
        (PUBLISH, {"id": "a", "on_conflict": "keep", "max_wait": "1s"}, "`replace_due_time`"),
        (PUBLISH, {"headers": dict.fromkeys(range(257), "")}, "at most 256"),
        (PUBLISH, [], "must be a JSON object"),
        ("POST /messages", {"messages": [{"queue": "q"}, {"queue": "q", "ttl": "0s"}]}, "`messages[1].ttl`"),
        ("POST /messages", {"messages": [{"queue": ""}]}, "`queue`"),
        ("POST /messages", {"messages": [{}] * 1001}, "at most 1000"),
        ("POST /queues/q/receive", {"wait": "2m"}, "`wait`"),
        ("POST /queues/q/ack", {"leases": ["1"]}, "leases[0]"),
        ("POST /queues/q/recall", {"sequences": []}, "`sequences`"),
        ("PATCH /queues/q", {}, "at least one setting"),
        ("PATCH /queues/q", {"history": {"disabled": True, "retention": "1d"}}, "`retention`"),
        ("PATCH /queues/q", {"rate_limit": {"count": 1, "interval": "0s"}}, "`rate_limit.interval`"),
        ("POST /exchanges/e/bindings", {"queue": ""}, "`queue`"),
        (PREVIEW, {"cron": "daily"}, "`cron`"),
        (PREVIEW, {"every": "1ms"}, "`every`"),
        (PREVIEW, {"every_days": 0}, "`every_days`"),
        (PREVIEW, {"every_months": 999}, "`every_months`"),
        (PREVIEW, {"dates": [LATE, EARLY]}, "`dates[1]`"),
        (PREVIEW, {"every": "1h", "start_at": LATE, "end_at": EARLY}, "`end_at` must be after `start_at`"),
        (PREVIEW, {"every": "1h", "time_zone": "UTC"}, "`time_zone` requires"),
        (f"{PREVIEW}?next_max=1001", {"every": "1h"}, "`next_max`"),
        ("PUT /schedules/s", {"every": "1h"}, "`message` must be set"),
        ("PUT /schedules/s", {"every": "1h", "message": {"queue": "q", "due_at": LATE}}, "`message.due_at`"),
        ("GET /queues/q/history", None, "`sequence` or a message ID"),
        ("GET /queues/q/messages/j", None, "`sequence` must be a number (got `j`)"),
        ("GET /queues/q/forecast?within=9999d", None, "`within[0]`"),
        ("GET /queues/q/messages?header=a=1&header=a=2", None, "two values for `a`"),
        ("GET /queues/q/messages?page_token=!", None, "`page_token`"),
        ("GET /queues?page_size=1001", None, "`page_size`"),
        ("GET /queues?namespace=a&namespace=b", None, "`namespace`"),
        ("GET /namespaces/-.time.days", None, "(got `-.time.days`)"),
        ("GET /timeline?unit=minute", None, "`unit`"),
        ("GET /timeline?time_zone=Kathmandu", None, "`time_zone`"),
        (f"GET /timeline?from={LATE[:-1]}+01:00", None, "%2B"),
    ],
)
def test_errors_use_the_names_in_the_request(api, route, body, expected):
    detail = api.fails(400, "invalid_argument", *route.split(), body)
    assert expected in detail
    assert "_ms" not in detail


@pytest.mark.parametrize(
    ("route", "body", "field"),
    [
        (PUBLISH, {"delay": "9999d"}, "delay"),
        (PUBLISH, {"delay": "soon"}, "delay"),
        (PREVIEW, {"cron": "0 9 * * *", "time_zone": "Berlin"}, "time_zone"),
        ("POST /messages", {"messages": [{"queue": "q", "max_wait": "1s"}]}, "messages[0].max_wait"),
        ("PUT /schedules/s", {"every": "1h", "message": {"queue": "q", "max_wait": "1s"}}, "message.max_wait"),
        ("PUT /queues/q?version=x", None, "version"),
        ("GET /queues/q/messages/j", None, "sequence"),
    ],
)
def test_an_invalid_field_is_identified(api, route, body, field):
    problem = api.request(*route.split(), body).json()
    assert (problem["reason"], problem["field_violations"][0]["field"]) == ("INVALID_FIELD", field)


@pytest.mark.parametrize(
    ("route", "body", "field"),
    [
        ("POST /messages", {"messages": [{"queue": "q"}, {"dealy": "1s"}]}, "messages[1].dealy"),
        ("PATCH /queues/q", {"backoff": {"factor": 2}}, "backoff.factor"),
        ("POST /schedules/s/pause", {"until": LATE}, "until"),
        ("POST /session?remember=1", None, "remember"),
        ("GET /queues?limit=1", None, "limit"),
    ],
)
def test_an_unknown_field_is_identified(api, route, body, field):
    problem = api.request(*route.split(), body).json()
    assert problem["status"] == 400
    assert (problem["reason"], problem["field_violations"][0]["field"]) == ("UNKNOWN_FIELD", field)


def test_a_queue_conflict_says_where_the_version_goes(api, queue):
    detail = api.fails(409, "already_exists", "PUT", f"/queues/{queue}", {"attempts_max": 5})
    assert detail.endswith("`version` 1 in the query string")


@pytest.mark.parametrize("kind", ["queue", "exchange", "schedule", "namespace"])
def test_a_missing_resource_is_identified(api, kind):
    problem = api.request("GET", f"/{kind}s/missing").json()
    assert (problem["reason"], problem["metadata"]) == (f"{kind.upper()}_NOT_FOUND", {kind: "missing"})


@pytest.mark.parametrize("path", ["", "/", "/queue", "/queues/", "/queues/q/unknown"])
def test_unknown_routes(api, path):
    assert "openapi.json" in api.fails(404, "not_found", "GET", path)


@pytest.mark.parametrize("path", ["/queues/missing/messages?id=a", "/timeline?queue=missing", "/schedules/missing"])
def test_missing_resources(api, path):
    assert "`missing`" in api.fails(404, "not_found", "GET", path)


@pytest.mark.parametrize(
    ("path", "allowed"), [("/queues/q/ack", {"POST"}), ("/session", {"GET", "HEAD", "POST", "DELETE"})]
)
def test_wrong_methods(api, path, allowed):
    api.fails(405, "method_not_allowed", "PUT", path)
    assert set(api.request("PUT", path).headers["Allow"].split(",")) == allowed


@pytest.mark.parametrize("body", [b"{", b"{} {}", b'{"body": "\xff"}', b'{"id": "a", "id": "b"}'])
def test_malformed_json(api, body):
    api.fails(400, "invalid_argument", *PUBLISH.split(), data=body, headers=JSON)


def test_a_form_is_rejected_with_a_hint_for_curl(api):
    assert "--json" in api.fails(415, "unsupported_media_type", *PUBLISH.split(), data={"body": "a"})


def test_long_input_is_not_echoed_in_full(api):
    assert len(api.fails(400, "invalid_argument", *PUBLISH.split(), {"ü" * 10_000: 1}).encode()) <= 2000


@pytest.mark.parametrize(
    ("path", "limit"), [("/session", 16 << 10), ("/queues/q/ack", 256 << 10), ("/messages", 32 << 20)]
)
def test_an_oversized_body_is_rejected_before_it_is_sent(node, path, limit):
    with closing(http.client.HTTPConnection(node.address("api"), timeout=TIMEOUT)) as connection:
        connection.request("POST", f"/api/v1{path}", headers={**JSON, "Content-Length": limit + 1})
        response = connection.getresponse()
        assert (response.status, json.load(response)["code"]) == (413, "too_large")


def test_chunked_bodies_have_the_same_limit(api, queue):
    chunks = [b"{".ljust(128 << 10), b"}".ljust(128 << 10)]
    assert api.request("PUT", f"/queues/{queue}", data=iter(chunks), headers=JSON).status_code == 200
    api.fails(413, "too_large", "PUT", f"/queues/{queue}", data=iter([*chunks, b" "]), headers=JSON)
