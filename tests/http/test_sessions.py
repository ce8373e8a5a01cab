"""Where console sessions are valid, and what ends them."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import eventually
from support.node import ADMIN, Node

with_users = pytest.mark.parametrize("cluster", [{"users": True}], indirect=True, ids=["users"])


def log_in(node, credentials=ADMIN):
    """Returns the headers of a new session's requests."""
    response = node.client().request("POST", "/session", {"user": credentials[0], "password": credentials[1]})
    return {"Cookie": response.headers["Set-Cookie"].split(";")[0], "X-CSRF-Token": response.json()["csrf_token"]}


def log_out(node, session):
    response = node.client().request("DELETE", "/session", headers=session)
    assert "Max-Age=0" in response.headers["Set-Cookie"]
    return response.status_code


def is_open(node, session):
    response = node.client().request("GET", "/session", headers=session | {"X-Dwell-Background": "true"})
    assert response.status_code in [200, 401]
    return response.ok


def listed(node, user):
    return [json.loads(line) for line in node.cli("user", "session", "list", user, "--output=json").splitlines()]


@with_users
def test_a_login_and_a_logout_apply_to_every_node_at_once(cluster):
    for node_id, node in cluster.items():
        session = log_in(node)
        for other in cluster.values():
            other.client().get("/queues", headers=session)
        assert log_out(cluster[node_id % 3 + 1], session) == 204
        assert not any(is_open(other, session) for other in cluster.values())
        assert log_out(node, session) == 204


@with_users
def test_logins_and_logouts_without_a_quorum(cluster):
    survivor = cluster.pop(1)
    kept, ended = log_in(survivor), log_in(survivor)
    for node in cluster.values():
        node.process.send_signal(signal.SIGSTOP)
    local = log_in(survivor)
    survivor.client().get("/cluster", headers=local)
    assert log_out(survivor, ended) == 503
    assert [is_open(survivor, session) for session in [kept, ended]] == [True, False]
    for node in cluster.values():
        node.process.send_signal(signal.SIGCONT)
    eventually(lambda: not is_open(survivor, local) and not any(is_open(node, ended) for node in cluster.values()))
    assert all(is_open(node, kept) for node in cluster.values())


@with_users
def test_a_logout_without_a_quorum_survives_a_crash(cluster):
    kept, ended = log_in(cluster[1]), log_in(cluster[1])
    for node_id in [2, 3]:
        cluster[node_id].kill()
    # A leader would keep the logout in its log.
    eventually(lambda: log_out(cluster[1], {"Cookie": kept["Cookie"] + "-unknown"}) == 503)
    assert log_out(cluster[1], ended) == 503
    for node in cluster.values():
        node.restart()
    nodes = [node.wait_until_ready() for node in cluster.values()]
    assert not is_open(cluster[1], ended)
    eventually(lambda: all(is_open(node, kept) and not is_open(node, ended) for node in nodes))


def test_a_recreated_user_does_not_inherit_sessions(secure_node):
    user, password = secure_node.add_user()
    session = log_in(secure_node, (user, password))
    secure_node.cli("user", "remove", user)
    secure_node.cli("user", "add", user, "--administrator", stdin=password)
    assert not is_open(secure_node, session)


def test_an_administrator_lists_and_ends_sessions(secure_node):
    credentials, other = secure_node.add_user(), log_in(secure_node)
    sessions = [log_in(secure_node, credentials) for _ in range(3)]
    first, _, _ = listed(secure_node, credentials[0])
    assert (first["method"], first["address"]) == ("password", "127.0.0.1")
    assert not is_open(secure_node, {"Cookie": f"{other['Cookie'].split('=')[0]}={first['session_id']}"})
    secure_node.cli("user", "session", "end", first["session_id"])
    assert [is_open(secure_node, session) for session in sessions] == [False, True, True]
    assert secure_node.cli("user", "session", "end-all", credentials[0]) == "ended 2 sessions\n"
    assert not any(is_open(secure_node, session) for session in sessions)
    assert is_open(secure_node, other)


def test_only_activity_keeps_a_session_and_its_requests_open(tmp_path):
    with Node(tmp_path, users=True, console_idle_timeout_ms=5000) as node, ThreadPoolExecutor() as pool:
        path = f"/queues/{node.wait_until_ready().api.new_queue()}/receive"
        active, idle = log_in(node), log_in(node)
        waiting = pool.submit(node.client().request, "POST", path, {"wait": "50s"}, headers=idle)
        eventually(lambda: node.client().get("/session", headers=active) and not is_open(node, idle))
        assert waiting.result().status_code == 401
        assert is_open(node, active)
        [session] = listed(node, ADMIN[0])
        assert session["used_at_ms"] > session["created_at_ms"]
