"""Deleted, evicted and killed pods, a dead machine, and memory pressure."""

import json

from support.commands import failure, wait_for
from support.release import SERVERS


def evict(namespace, pod):
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/{namespace.name}/pods/{pod}/eviction"
    return namespace.kubectl("create", "--raw", path, "--filename=-", stdin=json.dumps(eviction))


def test_deleting_and_evicting_pods_causes_no_outage(namespace, release, traffic):
    release.install()
    with traffic:
        with traffic.step("delete the leader"):
            namespace.kubectl("delete", "pod", release.pod_with_role("leader"))
            release.wait_ready()

        with traffic.step("evict two pods"):
            leader, follower = release.pod_with_role("leader"), release.pod_with_role("follower")
            wait_for("the first eviction", lambda: evict(namespace, leader))
            assert "disruption budget" in failure(evict, namespace, follower)
            release.wait_ready()
        assert namespace.get("poddisruptionbudget/dwell")["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"

        with traffic.step("delete all pods at once"):
            namespace.kubectl("delete", "pods", SERVERS, "--wait=false")
            release.wait_ready()
            assert any("(320)" in error for error in traffic.errors("pika/default")), "expected CONNECTION_FORCED"


def test_a_killed_leader_is_replaced(node, release, traffic):
    release.install()
    with traffic, traffic.step("kill the leader"):
        leader, before = release.pod_with_role("leader"), release.containers()
        node.signal(release.pods()[leader], "KILL")
        wait_for("the restart", lambda: release.containers() != before)
        release.wait_ready()


def test_pods_on_a_dead_machine_are_replaced_once_it_is_out_of_service(node, release, traffic):
    taint = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"

    def uids():
        return {pod["metadata"]["uid"] for pod in release.pods().values()}

    release.install()
    before = uids()
    # The cluster has only one node, so all pods fail, and their replacements start when the node returns.
    with traffic, traffic.step("dead machine", outage=True):
        with node.without_kubelet():
            for pod in release.pods().values():
                node.signal(pod, "KILL")
            # The node controller would take almost a minute to set this condition.
            status = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
            node.kubectl("patch", "node/node", "--subresource=status", "--patch", json.dumps(status))
            node.kubectl("taint", "nodes", "node", taint)
            try:
                wait_for("replacement pods", lambda: len(uids() - before) == 3)
            finally:
                node.kubectl("taint", "nodes", "node", f"{taint}-")
        release.wait_ready()
        release.wait_healthy(3)


def test_consumers_cannot_exhaust_the_memory_limit(namespace, release, traffic):
    release.install({"resources": {"limits": {"memory": "512Mi"}}})
    before = release.containers()
    with traffic, traffic.step("40 consumers prefetch 30 MiB each"):
        traffic.start_script("fanout", "fanout.py", "40", "30")
        namespace.wait_finished("fanout")
    assert release.containers() == before
