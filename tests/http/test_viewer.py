"""The view and browse permissions."""

import pytest

from support.node import Node

CONTENT = {"id": "secret", "body": "secret", "headers": {"customer": "secret"}, "group": "secret"}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A node with a queue, an exchange and a schedule named `jobs`. A failed attempt blocks the queue's only group."""
    with Node(tmp_path_factory.mktemp("viewer"), users=True) as node:
        api = node.wait_until_ready().api
        api.put("/queues/jobs", {"backoff": {"base": "1h"}})
        api.put("/exchanges/jobs")
        api.put("/calendars/jobs", {"weekly": [{"days": ["monday"], "start": "09:00", "end": "17:00"}]})
        api.put("/schedules/jobs", {"every": "2h", "message": {"queue": "jobs", **CONTENT}})
        api.publish_all("jobs", [CONTENT] * 2)
        api.post("/queues/jobs/nack", {"leases": [api.receive("jobs")[0]["lease"]], "error": "secret"})
        yield node


def test_only_browse_reveals_content(shared):
    viewer, browser = shared.client(shared.add_user(view=".*")), shared.client(shared.add_user(browse=".*"))
    sequence = browser.items("/queues/jobs/messages")[0]["sequence"]
    names = {"queue": "jobs", "exchange": "jobs", "schedule": "jobs", "namespace": "default", "sequence": sequence}
    names["calendar"] = "jobs"
    browser.fails(403, "permission_denied", "GET", "/connections")
    for path in {path.format(**names) for method, path in viewer.operations() if method == "GET"} - {"/connections"}:
        query = {"sequence": sequence} if path.endswith("history") else {}
        admins, browsers, viewers = [api.request("GET", path, params=query) for api in [shared.api, browser, viewer]]
        assert (browsers.status_code, "secret" in browsers.text) == (admins.status_code, "secret" in admins.text), path
        assert "secret" not in viewers.text, path


@pytest.mark.parametrize("action", ["recall", "retry"])
def test_a_viewer_cannot_start_an_action_over_all_queues(shared, action):
    browser = shared.client(shared.add_user(browse=".*"))
    browser.fails(403, "permission_denied", "POST", f"/bulk/{action}", {"filter": {"headers": CONTENT["headers"]}})


def test_view_is_enough_for_monitoring(shared):
    credentials = shared.add_user(view=".*")
    viewer = shared.client(credentials)
    assert viewer.counts("jobs") == shared.api.counts("jobs")
    assert viewer.get("/namespaces/default")["usage"] is not None
    assert shared.client(credentials, prefix="/api").get("/queues/%2F/jobs")["name"] == "jobs"
    schedule = viewer.get("/schedules/jobs")
    assert (schedule["content_hidden"], schedule["definition"]["message"]["queue"]) == (True, "jobs")
    assert schedule["revision"] != shared.api.get("/schedules/jobs")["revision"]


def test_a_user_can_look_up_their_own_permissions(shared):
    user = shared.client(shared.add_user(view=".*", read="jobs", write=r"amq\.default"))

    def granted(**query):
        return {name for name, is_granted in user.get("/permissions", **query).items() if is_granted}

    assert granted(name="jobs") == {"read", "browse", "publish"}
    assert granted(name="other") == {"publish"}
    assert granted() == {"read", "browse", "publish", "write"}
    assert granted(namespace="elsewhere") == set()
