"""The audit log."""

import hashlib
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support import eventually
from support.node import ADMIN, Node, reserve_port


@pytest.fixture
def node(tmp_path):
    """A node whose log level must not affect the audit log."""
    with Node(tmp_path, users=True, log_level="error") as node:
        yield node.wait_until_ready()


def records(node, operation="", **fields):
    lines = [line.partition(" dwell::audit: ")[2] for line in node.log().split("\n")[:-1]]
    found = [json.loads(line) for line in lines if line]
    return [it for it in found if it.get("method", "").endswith(operation) and it == it | fields]


def test_a_session_and_its_bulk_actions_are_recorded(node):
    source, target, api = node.api.new_queue(), node.api.new_queue(), node.client()
    node.api.publish_all(source, [{"id": f"m{n}", "headers": {"customer": str(n % 2)}} for n in range(50)])
    csrf = {"X-CSRF-Token": api.post("/session", {"user": ADMIN[0], "password": ADMIN[1]})["csrf_token"]}
    selection = {"filter": {"headers": {"customer": "1"}}}
    api.post(f"/queues/{source}/bulk/reschedule", {**selection, "delay": "1h"}, headers=csrf)
    api.post(f"/queues/{source}/bulk/recall", selection, headers=csrf)
    api.post(f"/queues/{source}/bulk/move", {"all": True, "to_queue": target}, headers=csrf)
    api.delete(f"/queues/{target}", headers=csrf)
    api.delete("/session", headers=csrf)

    assert [it["event"] for it in records(node, user="admin", session=True)] == ["login", *["call"] * 4, "logout"]
    assert {it["credentials"] for it in records(node, event="login")} == {"password"}
    reschedule, recall, move, delete = records(node, user="admin", namespace="default", outcome="Ok", count=25)
    assert reschedule["arguments"]["time"] == {"delay_ms": 3_600_000}
    assert recall["arguments"] == {"selection": {"queue": source, **selection}}
    assert recall["from"].startswith("127.0.0.1:")
    assert move["arguments"]["to_queue"] == delete["queue"] == target
    events = node.api.get(f"/queues/{source}/history", id="m1")["events"]
    assert [it["user"] for it in events] == [None, "admin", "admin"]


def test_every_read_of_messages_is_recorded_with_its_filter_and_count(node):
    api, queue = node.api, node.api.new_queue()
    api.publish_all(queue, [{"id": f"m{n}", "body": "private-body", "headers": {"n": str(n % 2)}} for n in range(50)])
    api.post(f"/queues/{queue}/nack", {"leases": [api.receive(queue)[0]["lease"]], "reject": True, "error": "private-"})
    api.post(f"/queues/{queue}/ack", {"leases": [api.receive(queue)[0]["lease"]]})
    for command, operation, count in [
        (["export", queue, "--id-prefix", "m4"], "ExportMessages", 11),
        (["list", queue, "--state", "ready", "--with-bodies", "--limit", "7"], "BrowseMessages", 7),
        (["list", "--header", "n=1"], "SearchMessages", 24),
        (["get", queue, "--message-id", "m9"], "GetMessage", 1),
        (["get", queue, "--message-id", "m1"], "GetHistory", 3),
        (["get", queue, "--message-id", "m1"], "GetJobHistory", 3),
        (["list", queue, "--state", "finished"], "ListFinishedJobs", 1),
        (["errors", queue], "ListErrorGroups", 1),
    ]:
        node.cli(*command)
        assert records(node, operation, user="admin", outcome="Ok", count=count), command
    assert records(node, "ExportMessages")[0]["arguments"]["filter"] == {"message_id_prefix": "m4"}
    assert not records(node, "/Receive") + records(node, "/Publish") + records(node, "/DescribeQueue")
    assert "private-" not in node.log()


def test_the_traffic_of_a_session_is_recorded(node):
    queue, api = node.api.new_queue(), node.client()
    csrf = {"X-CSRF-Token": api.post("/session", {"user": ADMIN[0], "password": ADMIN[1]})["csrf_token"]}
    # The node streams a response as large as the second one.
    for body in ["private-body", "private-body" * 20_000]:
        for _ in range(3):
            api.post(f"/queues/{queue}/messages", {"body": body}, headers=csrf)
        received = api.post(f"/queues/{queue}/receive", {"messages_max": 3}, headers=csrf)["messages"]
        failed, *done = [it["lease"] for it in received]
        api.post(f"/queues/{queue}/ack", {"leases": done}, headers=csrf)
        api.post(f"/queues/{queue}/nack", {"leases": [failed], "reject": True, "error": "private-error"}, headers=csrf)
    found = [(it["method"].rpartition("/")[2], it["count"]) for it in records(node, session=True, outcome="Ok")]
    assert found == [*[("Publish", 1)] * 3, ("Receive", 3), ("Ack", 2), ("Nack", 1)] * 2
    assert "private-" not in node.log()


def test_a_recall_over_all_queues_names_each_queue(node):
    counts = {node.api.new_queue(): count for count in [2, 3]}
    for queue, count in counts.items():
        node.api.publish_all(queue, [{"headers": {"customer": "42"}}] * count)
    for dry_run in [True, False]:
        node.api.post("/bulk/recall", {"filter": {"headers": {"customer": "42"}}, "dry_run": dry_run})
    found = records(node, "RecallMatching", event="call")
    assert [(it["count"], it.get("queues")) for it in found] == [(0, None), (5, counts)]


def test_a_record_says_what_changed(node):
    node.cli("namespace", "create", "shop")
    node.cli("user", "add", "ada", "--administrator", stdin="private-password")
    node.cli("--namespace", "shop", "user", "set-permissions", "ada", "--read", "payroll")
    [added] = records(node, "AddUser", outcome="Ok")
    [granted] = records(node, "SetPermission", outcome="Ok", namespace="shop")
    assert (added["arguments"]["administrator"], granted["arguments"]["permission"]["read"]) == (True, "payroll")
    assert "private-" not in node.log()


def test_denials_are_recorded_and_summaries_survive_a_shutdown(node):
    queue, user = node.api.new_queue(), node.add_user()
    api = node.client(user)
    api.fails(403, "permission_denied", "POST", f"/queues/{queue}/messages", {"body": "private-body"})
    for _ in range(105):
        api.fails(403, "permission_denied", "GET", f"/queues/{queue}/messages?state=ready")
    api.fails(403, "permission_denied", "DELETE", f"/queues/{queue}")
    for name in ["nobody", "admin", user[0]]:
        node.client((name, "private-typo")).fails(401, "unauthenticated", "GET", "/queues")
    node.process.terminate()
    node.process.wait()

    publish, browse, *_, deletion, summary = records(node, event="denied", user=user[0])
    assert queue in publish["error"]
    assert browse["queue"] == deletion["queue"] == queue
    assert deletion["method"].endswith("/DeleteQueue")
    assert (summary["summarized"], summary["names"], summary["addresses"]) == (5, [queue], ["127.0.0.1"])
    assert [it["users"] for it in records(node, event="login_refused")] == [[], ["admin", user[0]]]
    assert "private-" not in node.log()


def test_an_abandoned_purge_is_recorded_with_its_exact_count(node):
    queue, total = node.api.new_queue(), 20_000
    for _ in range(total // 1000):
        node.api.publish_all(queue, [{}] * 1000)
    options = {"headers": {"Accept": "application/x-ndjson"}, "stream": True}
    with node.api.request("POST", f"/queues/{queue}/bulk/recall", {"all": True}, **options) as response:
        next(response.iter_lines())
    [purge] = eventually(lambda: records(node, "RecallMatching", event="call"))
    assert purge["count"] == total - node.api.counts(queue).get("ready", 0)
    assert records(node, "RecallMatching", event="started")


def test_opening_the_login_page_is_not_a_failed_login(node):
    api, browser = node.client(), {"Sec-Fetch-Site": "same-origin"}
    api.fails(401, "unauthenticated", "GET", "/session", headers=browser)
    api.fails(401, "unauthenticated", "POST", "/session", {"user": "admin", "password": "a-typo"}, headers=browser)
    assert [it["users"] for it in eventually(lambda: records(node, event="login_refused"))] == [["admin"]]


def test_a_publish_is_recorded_only_if_it_changes_another_message(node):
    queue = node.api.new_queue()
    for hours, action in enumerate(["replace", "keep", "replace", "replace_due_time"], start=1):
        published = node.api.post(f"/queues/{queue}/messages", {"id": "m", "delay": f"{hours}h", "on_conflict": action})
    found = records(node, event="replaced", user="admin", queue=queue, count=1)
    assert [it["sequences"] for it in found] == [[published["copies"][0]["sequence"]]] * 2


def test_a_deleted_namespace_is_recorded_with_its_messages(node):
    node.cli("namespace", "create", "shop")
    node.cli("--namespace", "shop", "user", "set-permissions", "admin", "--configure=.*", "--write=.*")
    node.api.put("/queues/orders?namespace=shop")
    node.api.post("/queues/orders/messages?namespace=shop", {})
    eventually(lambda: node.api.get("/namespaces/shop")["usage"]["messages"])
    node.cli("namespace", "delete", "shop", "--yes")
    assert records(node, "DeleteNamespace", namespace="shop", count=1)


def test_a_missing_csrf_token_is_recorded_and_does_not_prevent_a_logout(node):
    api = node.client()
    api.post("/session", {"user": ADMIN[0], "password": ADMIN[1]})
    cookies = api.session.cookies.get_dict()
    api.fails(403, "cross_origin", "DELETE", "/queues/any")
    [denial] = eventually(lambda: records(node, event="denied", user="admin"))
    assert "CSRF" in denial["error"]
    api.delete("/session", status=204)
    assert not api.session.cookies
    api.fails(401, "unauthenticated", "GET", "/queues", cookies=cookies)


def test_failed_sign_ons_are_throttled_and_recorded(tmp_path):
    with reserve_port() as closed:
        settings = {
            "oidc_issuer": f"http://127.0.0.1:{closed.getsockname()[1]}",
            "oidc_client_id": "dwell",
            "oidc_groups": [{"group": "staff", "view": ".*"}],
            "oidc_redirect_url": "http://127.0.0.1/login/callback",
        }
        with Node(tmp_path, users=True, **settings) as node:
            api = node.wait_until_ready().client()
            body = {"secret": "s", "query": f"code=invented&state={hashlib.sha256(b'state:s').hexdigest()}"}
            statuses = [api.request("POST", "/session/sso/finish", body).status_code for _ in range(200)]
            assert statuses[:10] == [503] * 10
            assert statuses.count(429) > 150
            assert "too many logins" in records(node, event="login_refused")[0]["error"]


@pytest.mark.skipif(not shutil.which("jq"), reason="jq is not installed")
def test_the_documented_queries_find_purges_and_reads(tmp_path):
    node = Node(tmp_path, users=True)
    node.arguments += ["--log-format", "json"]
    with node:
        node.wait_until_ready()
        node.cli("namespace", "create", "shop")
        patterns = [f"--{name}=.*" for name in ["configure", "write", "read", "recall"]]
        node.cli("--namespace", "shop", "user", "set-permissions", "admin", *patterns)
        for namespace, queue in [("shop", "payroll"), ("default", "other"), ("default", "payroll")]:
            for command in [
                f"queue declare {queue}",
                f"publish {queue} --body x --message-id a",
                f"publish {queue} --body x --message-id b",
                f"publish {queue} --body x --message-id c",
                f"consume {queue} --count 1 --wait 0 --reject --error failed",
                f"export {queue}",
                f"recall {queue} --message-id c",
                f"recall {queue} --state ready",
            ]:
                node.cli("--namespace", namespace, *command.split())
        node.cli("list", "--id-prefix", "a", "--state", "failed")
        node.cli("errors")
        node.cli("backup", "create", "--to", f"file://{tmp_path / 'backup'}")
        (tmp_path / "node-1.log").write_text(node.log())

    def methods(query):
        lines = subprocess.check_output(query, shell=True, cwd=tmp_path).splitlines()
        return [json.loads(line)["method"].rpartition("/")[2] for line in lines]

    page = (Path(__file__).parents[2] / "docs/operations/audit.md").read_text()
    purges, reads = map(methods, re.findall(r"```sh\n(jq .*?)```", page, re.DOTALL))
    assert purges == ["RecallMatching"]
    assert reads[:3] == ["ExportMessages", "SearchMessages", "ListErrorGroups"]
    assert set(reads[3:]) == {"CreateBackup"}
