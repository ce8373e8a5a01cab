"""Forwarding, failover and health on three nodes."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import eventually


def status_when(node, health):
    return eventually(lambda: (status := node.api.get("/cluster"))["health"] == health and status)


def publish_until_confirmed(node, queue, key):
    def attempt():
        response = node.client().request(
            "POST", f"/queues/{queue}/messages", {"id": key}, headers={"Idempotency-Key": key}
        )
        assert response.ok or response.json()["code"] in ["outcome_unknown", "unavailable"], response.text
        return response.ok and response.json()

    return eventually(attempt)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_keys_store_each_message_once_when_the_leader_fails(cluster, fault):
    leader = cluster.pop(status_when(cluster[1], "healthy")["leader_id"])
    one, other = cluster.values()
    queue = one.api.new_queue()
    keys = [f"key-{n:02}" for n in range(40)]

    def publish(key):
        if key == "key-20":
            leader.process.send_signal(fault)
        return publish_until_confirmed(one, queue, key)

    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(publish, keys))
    for key, result in zip(keys, results, strict=True):
        assert publish_until_confirmed(other, queue, key) == result | {"duplicate": True}
    assert sorted(it["id"] for it in other.api.items(f"/queues/{queue}/messages", state="ready")) == keys
    assert other.api.post(f"/queues/{queue}/bulk/recall", {"all": True})["mutated"] == len(keys)


def test_health_and_errors_as_nodes_fail(cluster):
    survivor = cluster.pop(status_when(cluster[1], "healthy")["leader_id"])
    queue = survivor.api.new_queue()
    first, second = cluster

    cluster[first].kill()
    status = status_when(survivor, "degraded")
    assert any(warning.startswith(f"node {first} is unreachable") for warning in status["warnings"])
    assert {node["id"]: node["reachable"] for node in status["nodes"]}[first] is False

    cluster[second].kill()
    assert status_when(survivor, "unavailable")["leader_id"] is None
    with ThreadPoolExecutor() as pool:
        write = pool.submit(survivor.client().fails, 503, "outcome_unknown", "POST", f"/queues/{queue}/messages")
        read = eventually(lambda: [it for it in [survivor.api.request("GET", "/queues")] if not it.ok])[0]
        assert (read.status_code, read.json()["code"], read.headers["Retry-After"]) == (503, "unavailable", "1")
        write.result()
