"""Rolling updates with failed pods, invalid configuration, and from another binary."""

import json
import os
from contextlib import contextmanager

import pytest

from support import images
from support.commands import wait_for
from support.namespace import is_ready

TYPO = {"config": {"snapshot_log_entrys": 5}}


def assert_keeps_running(release, traffic, pod):
    before = release.containers()[pod]
    release.wait_delayed(pod)
    # This outlasts the withdrawal period, after which the pod would otherwise stop.
    traffic.wait_for_progress(messages=50)
    assert release.containers().get(pod) == before


def set_partition(namespace, ordinal):
    patch = {"spec": {"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}}
    namespace.kubectl("patch", "statefulset/dwell", "--patch", json.dumps(patch))


@contextmanager
def only_the_last_pod_updated(release):
    set_partition(release.namespace, 2)
    before = release.containers()["dwell-2"]
    yield
    wait_for("a new dwell-2", lambda: release.containers().get("dwell-2") not in (before, None))
    wait_for("dwell-2 to be ready", lambda: is_ready(release.pods()["dwell-2"]))


@pytest.fixture
def upgrade(cluster, release, dwell_tag):
    """Installs `release` with the binary `BEFORE`, if given. Returns a function that rolls to the current binary."""
    before = os.environ.get("BEFORE")
    release.install({"image": {"tag": images.dwell_image(cluster, before) if before else dwell_tag}})
    # The annotation replaces the pods even if the image stays the same.
    changes = {"image": {"tag": dwell_tag}, "podAnnotations": {"rollout": "upgrade"}}
    return lambda wait=True: release.upgrade(changes, wait=wait)


def test_an_upgrade_waits_while_another_pod_is_down(release, traffic):
    release.install()
    with traffic, traffic.step("upgrade with a pod down"):
        with release.pod_down("dwell-0"):
            release.roll(wait=False)
            assert_keeps_running(release, traffic, "dwell-2")
        release.wait_ready()


def test_a_waiting_pod_uses_the_api_again_when_access_returns(namespace, release, traffic):
    release.install()
    with traffic, traffic.step("delete a pod that has no permissions"):
        with release.pod_down("dwell-0"):
            namespace.kubectl("delete", "rolebinding/dwell")
            namespace.kubectl("delete", "pod/dwell-2", "--wait=false")
            traffic.wait_for_progress(messages=50)
            release.upgrade(wait=False)
            assert_keeps_running(release, traffic, "dwell-2")
        release.wait_ready()


def test_a_failed_pod_can_be_updated_first(namespace, release, traffic):
    release.install()
    with traffic, traffic.step("update the failed pod first"), release.pod_down("dwell-0"):
        release.roll(wait=False)
        release.wait_delayed("dwell-2")
        set_partition(namespace, 0)
        namespace.kubectl("delete", "pod/dwell-0", "--grace-period=1")
        release.wait_ready()


def test_a_restart_waits_if_a_pod_fails_midway(namespace, release, traffic):
    release.install()
    with traffic, traffic.step("rollout restart with a failure"):
        # The partition makes the failure occur exactly between the first and the second replacement.
        with only_the_last_pod_updated(release):
            namespace.kubectl("rollout", "restart", "statefulset/dwell")
        with release.pod_down("dwell-0"):
            set_partition(namespace, 0)
            assert_keeps_running(release, traffic, "dwell-1")
        release.wait_ready()


def test_invalid_values_are_refused_before_any_pod_changes(release, traffic):
    release.install()
    before = release.containers()
    with traffic, traffic.step("refused upgrades"):
        for values, reason in (
            (TYPO, "snapshot_log_entrys"),
            ({"extraEnv": [{"name": "DWELL_SNAPSHOT_LOG_ENTRIES", "value": "many"}]}, "snapshot_log_entries"),
            ({"resources": {"limits": {"memory": "256Mi"}}}, "memory"),
            ({"replicaCount": 5, "bootstrapNodes": 5}, "bootstrap"),
        ):
            assert reason in release.refused(values).lower()
        release.upgrade()
    assert release.containers() == before


def test_old_pods_keep_their_configuration_when_validation_is_bypassed(node, release, traffic):
    def has_restarted(name):
        statuses = release.pods().get(name, {}).get("status", {}).get("containerStatuses", [])
        return any(status["restartCount"] for status in statuses)

    release.install()
    with traffic:
        with traffic.step("upgrade with a mistyped setting"):
            release.upgrade(TYPO, "--no-hooks", "--skip-schema-validation", wait=False)
            wait_for("dwell-2 to crash", lambda: has_restarted("dwell-2"))
        with traffic.step("kill an old pod as well", outage=True):
            node.signal(release.pods()["dwell-0"], "KILL")
            wait_for("dwell-0 to recover", lambda: has_restarted("dwell-0") and is_ready(release.pods()["dwell-0"]), 60)
        with traffic.step("roll back"):
            release.rollback()


def test_an_unfinished_upgrade_can_be_rolled_back(release, traffic, upgrade):
    with traffic, traffic.step("upgrade one pod and roll back"):
        with only_the_last_pod_updated(release):
            upgrade(wait=False)
        release.rollback()


def test_an_upgrade_keeps_the_secrets_and_the_traffic(namespace, release, traffic, upgrade):
    before = namespace.secret("dwell-tls"), namespace.secret("dwell-admin")
    with traffic:
        with traffic.step("upgrade"):
            upgrade()
        assert (namespace.secret("dwell-tls"), namespace.secret("dwell-admin")) == before
        release.wait_healthy(3)
        release.as_client("user", "list")
        namespace.helm("test", "dwell", "--timeout=60s")
