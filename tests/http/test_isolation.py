"""A user whose permissions match only the name `mine` learns nothing about other resources."""

import re

import pytest

from support.node import Node

# Both sort orders matter for page tokens.
SECRETS = ["a-secret", "mine-secret"]
# Valid bodies by the end of the path, so that requests reach the permission check.
BODIES = {
    "ack": {"leases": ["1-1"]},
    "nack": {"leases": ["1-1"]},
    "extend": {"leases": ["1-1"]},
    "recall": {"id": "a"},
    "retry": {"id": "a"},
    "expire": {"id": "a"},
    "reschedule": {"id": "a", "delay": "1s"},
    "bulk/recall": {"all": True, "dry_run": True},
    "bulk/retry": {"all": True},
    "bulk/move": {"all": True, "to_queue": "mine"},
    "bulk/reschedule": {"all": True, "delay": "1s"},
    "bindings": {"queue": "mine"},
    "unbind": {"queue": "mine"},
    "{queue}": {"paused": True, "priority_max": 255},
    "{schedule}": {"every": "1h", "message": {"queue": "mine"}},
}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A node that has a queue, an exchange and a schedule of each name."""
    with Node(tmp_path_factory.mktemp("isolation"), users=True) as node:
        api = node.wait_until_ready().api
        api.put(f"/namespaces/{SECRETS[0]}")
        # Every user may read a calendar, but must not learn which other queues and schedules use it.
        days = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
        api.put("/calendars/always", {"weekly": [{"days": days, "start": "00:00", "end": "24:00"}]})
        for name in ["mine", *SECRETS]:
            api.put(f"/queues/{name}", {"calendar": "always", "dead_letter": {"routing_key": "missing"}})
            api.put(f"/exchanges/{name}", {"kind": "fanout"})
            schedule = {"every": "2h", "firings_max": 2, "calendar": "always", "message": {"queue": name}}
            api.put(f"/schedules/{name}", schedule)
            api.post("/exchanges/mine/bindings", {"queue": name})
            api.post(f"/exchanges/{name}/bindings", {"queue": "mine"})
            api.publish(name, id=name, body=name, delay="1h")
            api.post(f"/queues/{name}/expire", {"sequences": [api.publish(name)]})
        yield node


@pytest.fixture(scope="module")
def user(shared):
    return shared.client(shared.add_user(configure="mine", write="mine", read="mine", recall="mine"))


@pytest.mark.parametrize(
    "path", ["/queues", "/exchanges", "/schedules", "/exchanges/mine/bindings", "/queues/mine/bindings", "/namespaces"]
)
def test_lists_and_page_tokens_omit_other_resources(shared, user, path):
    assert "secret" in str(shared.api.items(path))
    [page] = user.pages(path, page_size=1)
    assert len(user.items(path)) == 1
    assert "secret" not in str(page)


def test_searching_for_an_exact_name_finds_nothing(user):
    assert user.items("/queues", name_contains=SECRETS[0]) == []
    assert user.items("/schedules", prefix=SECRETS[0]) == []


def test_totals_cover_only_the_users_queue(shared, user):
    for api, queues in [(shared.api, 3), (user, 1)]:
        timeline = api.get("/timeline")
        assert [sum(it[key] for it in timeline["buckets"]) for key in ("messages", "firings")] == [queues, 2 * queues]
        assert len(timeline["queues"]) == len(api.get("/dead-letters")["queues"]) == queues
        assert (api.get("/namespaces/default")["usage"] is None) == (api is user)
        assert (api.get("/cluster")["nodes"][0]["storage"] is None) == (api is user)
    assert user.get("/timeline")["counts"] == user.get("/queues/mine")["counts"]
    assert [it["usage"] for it in user.items("/namespaces")] == [None]


def test_no_read_mentions_another_resource(user):
    sequence = user.items("/queues/mine/messages")[0]["sequence"]
    names = {"queue": "mine", "exchange": "mine", "schedule": "mine", "namespace": "default", "sequence": sequence}
    names["calendar"] = "always"
    user.fails(403, "permission_denied", "GET", "/connections")
    for method, path in user.operations():
        if method == "GET" and path != "/connections":
            query = {"id": "mine"} if path.endswith("history") else {}
            assert "secret" not in str(user.get(path.format(**names), **query))


def test_no_operation_reveals_whether_a_name_exists(user):
    def attempt(method, path, name):
        body = None if method in ["GET", "DELETE"] else BODIES.get(path.split("/", 3)[-1])
        response = user.request(method, re.sub(r"{\w+}", name, path.replace("{sequence}", "1")), body)
        return response.status_code, response.text.replace(name, "NAME")

    queries = [("GET", "/timeline?queue={queue}"), ("GET", "/delay-queues?queue={queue}")]
    for method, path in [*user.operations(), *queries]:
        if re.search("{(queue|exchange|schedule)}", path):
            status, text = attempt(method, path, SECRETS[0])
            assert (status, text) == attempt(method, path, "absent")
            assert status == (200 if method == "GET" and path.endswith("bindings") else 403), f"{method} {path}: {text}"


@pytest.mark.parametrize("name", [SECRETS[0], "absent"])
def test_other_names_in_a_body_are_denied(user, name):
    for request in [
        ("POST", "/messages", {"messages": [{"queue": "mine"}, {"queue": name}]}),
        ("POST", "/exchanges/mine/bindings", {"queue": name}),
        ("POST", "/queues/mine/bulk/move", {"all": True, "to_queue": name}),
        ("PATCH", "/queues/mine", {"dead_letter": {"routing_key": name}}),
        ("PUT", "/schedules/mine?version=1", {"every": "1h", "message": {"queue": name}}),
        ("PUT", f"/namespaces/{name}"),
        ("DELETE", f"/namespaces/{name}"),
    ]:
        user.fails(403, "permission_denied", *request)


def test_a_preview_does_not_reveal_whether_its_destination_exists(user):
    previews = [
        user.post("/schedule-preview", {"every": "1h", "message": {"queue": name}}) for name in [SECRETS[0], "absent"]
    ]
    assert previews[0]["warnings"] == previews[1]["warnings"]


def test_handles_from_another_queue_give_no_access(shared, user):
    other = shared.api.new_queue()
    shared.api.publish_all(other, [{"id": "secret"}] * 3)
    [leased] = shared.api.receive(other)
    token = shared.api.get(f"/queues/{other}/messages", state="ready", page_size=1)["next_page_token"]
    assert "secret" not in user.request("GET", f"/queues/mine/messages?state=ready&page_token={token}").text
    user.fails(404, "not_found", "GET", f"/queues/mine/messages/{leased['sequence']}")
    assert user.get("/queues/mine/history", sequence=leased["sequence"])["events"] == []
    user.post("/queues/mine/ack", {"leases": [leased["lease"]]})
    user.post("/queues/mine/recall", {"sequences": [leased["sequence"]], "revoke": True})
    assert shared.api.counts(other) == {"ready": 2, "leased": 1}


def test_publishing_to_an_exchange_hides_other_copies(user):
    assert [copy["queue"] for copy in user.post("/exchanges/mine/messages")["copies"]] == ["mine"]
