"""Queues and their settings."""

from urllib.parse import quote

import pytest

from support import eventually, unique

MUTABLE = {
    "lease_timeout": "45s",
    "work_timeout": "2m",
    "default_delay": "1500ms",
    "message_ttl": "3h",
    "idle_ttl": "4d",
    "dedupe_window": "7m",
    "aging": "8s",
    "stalled_after": "9h",
    "attempts_max": 3,
    "backoff": {"kind": "exponential", "base": "1s", "cap": "1m", "jitter_percent": 10},
    "dead_letter": {"exchange": "failures", "routing_key": "key"},
    "dead_letter_strategy": "at_most_once",
    "messages_max": 11,
    "bytes_max": 12_000,
    "ready_bytes_max": 13_000,
    "limits_ready": True,
    "overflow": "drop_head",
    "rate_limit": {"count": 5, "interval": "1s", "burst": 2},
    "concurrency_max": 14,
    "group_rate_limit": {"count": 6, "interval": "1m", "burst": 3},
    "group_concurrency_max": 4,
    "round_robin": True,
    "paused": True,
    "auto_delete": True,
    "idle_discards": True,
    "history": {"disabled": False, "retention": "1d", "bytes_max": 2**20, "all_messages": True},
}
IMMUTABLE = {"priority_max": 9, "single_active_consumer": True}


def settings_of(api, queue):
    return api.get(f"/queues/{queue}")["settings"]


def test_all_settings_can_be_declared(api):
    assert settings_of(api, api.new_queue(**MUTABLE, **IMMUTABLE)).items() >= (MUTABLE | IMMUTABLE).items()


def test_failed_messages_are_kept_for_a_retry(api):
    failed = {"discard": False, "retention": "1d", "bytes_max": 2**20}
    queue = api.new_queue(failed=failed)
    assert settings_of(api, queue)["failed"] == failed
    api.publish_all(queue, [{"body": "x", "id": "a"}])
    api.post(f"/queues/{queue}/nack", {"leases": [api.receive(queue)[0]["lease"]], "reject": True})
    assert api.get(f"/queues/{queue}")["counts"]["failed"] == 1
    for outcome in ["done", "unknown"]:
        assert api.post(f"/queues/{queue}/retry", {"id": "a"})["results"][0]["outcome"] == outcome


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
@pytest.mark.parametrize("declared", [{}, MUTABLE | IMMUTABLE], ids=["defaults", "all"])
def test_settings_can_be_sent_back(api, method, declared):
    queue = api.new_queue(**declared)
    settings = settings_of(api, queue)
    api.call(method, f"/queues/{queue}", settings, status=200)
    assert settings_of(api, queue) == settings


@pytest.mark.parametrize("name", MUTABLE)
def test_patch_sets_and_resets_one_setting(api, queue, name):
    defaults = settings_of(api, queue)
    api.patch(f"/queues/{queue}", {name: MUTABLE[name]})
    assert settings_of(api, queue) == defaults | {name: MUTABLE[name]} != defaults
    api.patch(f"/queues/{queue}", {name: None})
    assert settings_of(api, queue) == defaults


@pytest.mark.parametrize("name", IMMUTABLE)
def test_patch_cannot_change_an_immutable_setting(api, queue, name):
    assert name in api.fails(
        409, "failed_precondition", "PATCH", f"/queues/{queue}", {name: IMMUTABLE[name], "paused": True}
    )
    assert not settings_of(api, queue)["paused"]


@pytest.mark.parametrize("name", ["lease_timeout", "attempts_max"])
def test_a_conflicting_declaration_names_the_setting(api, queue, name):
    assert f"`{name}`" in api.fails(409, "already_exists", "PUT", f"/queues/{queue}", {name: MUTABLE[name]})


def test_the_declaration_with_the_highest_version_applies(api, queue):
    assert api.call("PUT", f"/queues/{queue}", {"attempts_max": 5}, version=2, status=200)["updated"]
    assert api.call("PUT", f"/queues/{queue}", {"attempts_max": 3}, version=1, status=200)["superseded"]
    described = api.get(f"/queues/{queue}")
    assert (described["version"], described["settings"]["attempts_max"]) == (2, 5)


def test_statistics(api, queue):
    api.publish_all(queue, [{}, {}, {}, {"delay": "1h"}])
    api.receive(queue, messages_max=2)
    [ready] = api.items(f"/queues/{queue}/messages", state="ready")
    assert api.counts(queue) == {"scheduled": 1, "ready": 1, "leased": 2}
    described = api.get(f"/queues/{queue}")
    assert (described["totals"]["published"], described["totals"]["delivered"]) == (4, 2)
    assert described["deliverable"] == described["counts"]["ready"]
    assert described["oldest_due_at"] == ready["due_at"]
    api.publish(queue)
    assert eventually(lambda: api.get(f"/queues/{queue}")["rates"])["published"] > 0


def test_search_and_paging_with_special_characters(api):
    infix = unique("search")
    names = sorted(f"{prefix}{infix}" for prefix in ["a//b", "a b+", "ü", "%2F", "<b>?#"])
    for name in names:
        api.put(f"/queues/{quote(name, safe='')}", status=201)
    pages = api.pages("/queues", name_contains=infix, page_size=2)
    assert [[queue["name"] for queue in page["queues"]] for page in pages] == [names[:2], names[2:4], names[4:]]


def test_a_condition_for_deletion_is_never_ignored(api, queue):
    api.publish(queue)
    api.fails(409, "failed_precondition", "DELETE", f"/queues/{queue}?if_empty=true")
    api.fails(400, "invalid_argument", "DELETE", f"/queues/{queue}?if-empty=true")
    api.fails(400, "invalid_argument", "DELETE", f"/queues/{queue}", {"if_empty": True})
    assert api.delete(f"/queues/{queue}") == {"messages": 1}
    api.fails(404, "not_found", "GET", f"/queues/{queue}")
