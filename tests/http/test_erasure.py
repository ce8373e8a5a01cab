"""Forgetting the history of jobs, and erasing it from a node's files."""

import json
import secrets
import time

import pytest

from support import eventually
from support.node import Node

WEEK_MS = 7 * 24 * 3_600_000


@pytest.fixture
def node(tmp_path):
    with Node(tmp_path, users=True, archive_url=f"file://{tmp_path / 'archive'}") as node:
        node.wait_until_ready()
        node.cli("queue", "declare", "dead")
        node.cli("queue", "declare", "jobs", "--dead-letter-queue", "dead")
        yield node


def dead_letter(node, **message):
    """Fails a new job, and returns the text that is in its error and its stack trace."""
    marker = secrets.token_urlsafe(48)
    node.api.publish("jobs", **message)
    failure = {"reject": True, "error": marker, "stack_trace": marker}
    node.api.post("/queues/jobs/nack", {"leases": [node.api.receive("jobs")[0]["lease"]], **failure})
    return marker


def is_on_disk(node, marker):
    files = [path for path in (node.directory / "data").rglob("*") if path.is_file()]
    return any(marker[16:48].encode() in path.read_bytes() for path in files)


def events(node, id):
    return [event for queue in ["jobs", "dead"] for event in node.api.get(f"/queues/{queue}/history", id=id)["events"]]


def test_a_recall_forgets_the_history_in_every_queue_and_an_erasure_names_what_remains(node):
    markers = {id: dead_letter(node, id=id, headers={"job": id}) for id in ["by-id", "by-filter", "finished", "kept"]}
    for id in ["finished", "kept"]:
        node.api.post("/queues/dead/recall", {"id": id})
    for id in ["by-id", "finished"]:
        node.api.post("/queues/dead/recall", {"id": id, "forget_history": True})
    node.cli("recall", "dead", "--header", "job=by-filter", "--forget-history", "--dry-run")
    assert events(node, "by-filter")
    node.cli("recall", "dead", "--all", "--forget-history")
    assert [id for id in markers if events(node, id)] == ["kept"]

    erased, rest = map(json.loads, node.cli("cluster", "erase", "--json").splitlines())
    assert erased["outcome"] == "erased"
    assert [id for id, marker in markers.items() if is_on_disk(node, marker)] == ["kept"]
    places = ["archive", "earlier archives", "backups", "history", "deduplication", "audit log"]
    assert [it["place"] for it in rest["remaining"]] == places
    assert WEEK_MS < rest["archived_until_ms"] - time.time() * 1000 < 2 * WEEK_MS


def test_a_job_without_an_id_is_followed_out_of_a_queue_without_history(node):
    node.api.patch("/queues/dead", {"history": {"disabled": True}})
    dead_letter(node)
    [job] = node.api.get("/queues/jobs/finished")["jobs"]
    assert job["last_error"]
    assert node.api.post("/queues/dead/bulk/recall", {"all": True, "forget_history": True})["mutated"] == 1
    assert not node.api.get("/queues/jobs/finished")["jobs"]


def test_forgetting_needs_the_recall_permission_on_every_queue_of_the_job(node):
    marker = dead_letter(node, id="a")
    user = node.client(node.add_user(recall="dead"))
    user.fails(403, "permission_denied", "POST", "/queues/dead/recall", {"id": "a", "forget_history": True})
    user.fails(403, "permission_denied", "POST", "/queues/dead/bulk/recall", {"all": True, "forget_history": True})
    assert marker in json.dumps(events(node, "a"))
    assert node.api.counts("dead") == {"ready": 1}
    # The first attempts have not removed the link to the other queue.
    node.api.post("/queues/dead/recall", {"id": "a", "forget_history": True})
    assert not events(node, "a")


def test_only_a_recall_of_exactly_the_selected_jobs_can_forget(node):
    node.api.fails(400, "invalid_argument", "POST", "/queues/dead/expire", {"id": "a", "forget_history": True})
    body = {"handles": [{"queue": "dead", "sequence": 1}], "filter": {"id": "a"}, "forget_history": True}
    node.api.fails(400, "invalid_argument", "POST", "/bulk/recall", body)


def test_an_id_in_a_filter_covers_finished_and_replaced_jobs(node):
    for id in ["everywhere", "in-queue", "kept"]:
        dead_letter(node, id=id)
    node.api.post("/queues/dead/bulk/recall", {"all": True})
    for _ in range(2):
        node.api.publish("jobs", id="replaced", delay="1h", on_conflict="replace")
    for id in ["everywhere", "replaced"]:
        assert "history forgotten" in node.cli("recall", "--all-queues", "--id", id, "--forget-history")
    node.api.post("/queues/dead/bulk/recall", {"filter": {"id": "in-queue"}, "forget_history": True})
    node.api.post("/bulk/recall", {"filter": {"id": "kept", "headers": {"a": "b"}}, "forget_history": True})
    node.cli("recall", "--all-queues", "--id", "kept", "--forget-history", "--dry-run")
    user = node.client(node.add_user(recall="other", read="jobs|dead"))
    assert user.post("/bulk/recall", {"filter": {"id": "kept"}, "forget_history": True})["queues_denied"] == 2
    assert [id for id in ["everywhere", "in-queue", "replaced", "kept"] if events(node, id)] == ["kept"]


def test_the_command_succeeds_if_nothing_of_the_job_is_left(node):
    def forget(queue, id):
        return node.cli("recall", queue, "--id", id, "--forget-history")

    node.api.publish("jobs", id="done")
    [leased] = node.api.receive("jobs")
    with pytest.raises(AssertionError, match="leased"):
        forget("jobs", "done")
    node.api.post("/queues/jobs/ack", {"leases": [leased["lease"]]})
    assert "history forgotten" in forget("jobs", "done")
    assert "no message" in forget("jobs", "unknown")
    dead_letter(node, id="moved")
    with pytest.raises(AssertionError, match="still stored as default/dead/"):
        forget("jobs", "moved")
    for queue in ["dead", "jobs"]:
        assert "history forgotten" in forget(queue, "moved")
    assert "no history forgotten" in node.cli("recall", "jobs", "--all", "--forget-history")


def test_the_command_does_not_vouch_for_a_job_that_the_user_cannot_follow(node):
    user = node.add_user(recall="jobs")
    node.api.publish("jobs", id="stored")
    assert "history forgotten" in node.cli("recall", "jobs", "--id", "stored", "--forget-history", auth=user)
    with pytest.raises(AssertionError, match="may still be stored"):
        node.cli("recall", "jobs", "--id", "unknown", "--forget-history", auth=user)


def test_the_permission_to_purge_does_not_allow_forgetting(node):
    user, purge = node.client(node.add_user(read="jobs")), {"filter": {"states": ["ready"]}}
    user.post("/queues/jobs/bulk/recall", purge)
    user.fails(403, "permission_denied", "POST", "/queues/jobs/bulk/recall", purge | {"forget_history": True})


def test_an_archive_with_an_error_has_no_expiry(tmp_path):
    archive = tmp_path / "archive"
    with Node(tmp_path, archive_url=f"file://{archive}") as node:
        node.wait_until_ready()
        eventually(lambda: any(archive.glob("*")))
        archive.rename(tmp_path / "unreachable")
        archive.touch()

        def remaining():
            rest = json.loads(node.cli("cluster", "erase", "--json").splitlines()[-1])
            return rest["archived_until_ms"] is None and rest["remaining"]

        assert "until you delete it" in eventually(remaining)[0]["description"]
