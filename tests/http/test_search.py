"""Searches, and bulk operations across queues."""

from support import unique
from support.node import Node


def test_a_search_counts_all_matches_and_cuts_bodies_between_characters(api, queue):
    prefix = unique("order")
    api.publish_all(queue, [{"id": f"{prefix}-{number}", "body": "€" * 100} for number in range(3)])
    result = api.post("/search", {"filter": {"id_prefix": prefix}, "limit": 2})
    assert (result["done"], result["matched"], result["counts"]["ready"]) == (True, 3, 3)
    assert [(it["body"], it["body_start"]) for it in result["messages"]] == [(None, "€" * 85)] * 2


def test_an_empty_selection_changes_nothing(api, queue):
    api.publish(queue)
    for field in ["id", "id_prefix"]:
        api.fails(400, "invalid_argument", "POST", "/bulk/recall", {"filter": {field: "", "states": ["ready"]}})
    for body in [{}, {"all": True}, {"filter": {"id_prefix": ""}}, {"handles": [], "filter": {"states": ["ready"]}}]:
        api.fails(400, "invalid_argument", "POST", "/bulk/recall", body)
    assert api.counts(queue) == {"ready": 1}


def test_forbidden_queues_are_skipped_and_only_visible_ones_are_reported(tmp_path):
    with Node(tmp_path, users=True) as node:
        api = node.wait_until_ready().api
        handles = []
        for name in ["mine", "visible", "secret"]:
            api.put(f"/queues/{name}", {})
            handles.append({"queue": name, "sequence": api.publish(name, id="a")})
        user = node.client(node.add_user(configure="visible", read="mine", recall="mine"))
        found = user.post("/search", {})
        assert (found["matched"], found["total"], found["denied_names"]) == (1, 1, ["visible"])
        user.fails(403, "permission_denied", "POST", "/bulk/recall", {"handles": handles})
        recalled = user.post("/bulk/recall", {"filter": {"id": "a"}})
        assert (recalled["mutated"], recalled["queues_denied"]) == (1, 1)
        assert api.post("/search", {})["matched"] == 2


def test_a_filter_that_tests_content_needs_browse(tmp_path):
    with Node(tmp_path, users=True) as node:
        api = node.wait_until_ready().api
        for name in ["open", "closed"]:
            api.put(f"/queues/{name}", {})
            sequence = api.publish(name, id="ada@example.com", headers={"customer": "42"})
        blind = node.client(node.add_user(recall=".*"))
        user = node.client(node.add_user(recall=".*", browse="open"))
        probes = [{"id_prefix": "a"}, {"headers": {"customer": "42"}}, {"absent_headers": ["x"]}]
        for verb, more in [("recall", {}), ("retry", {}), ("reschedule", {"delay": "1h"})]:
            for probe in [*probes, {"error_group": "0123456789abcdef"}]:
                body = {"filter": probe, "dry_run": True, **more}
                user.fails(403, "permission_denied", "POST", f"/queues/closed/bulk/{verb}", body)
                handles = [{"queue": "closed", "sequence": sequence}]
                user.fails(403, "permission_denied", "POST", f"/bulk/{verb}", {**body, "handles": handles})
                blind.fails(403, "permission_denied", "POST", f"/bulk/{verb}", body)
        for probe in probes:
            counted = user.post("/bulk/recall", {"filter": probe, "dry_run": True})
            assert (counted["matched"], counted["queues_denied"]) == (1, 1)
        assert blind.post("/bulk/recall", {"filter": {"id": "ada@example.com"}})["mutated"] == 2
