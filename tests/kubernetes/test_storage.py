"""Lost and rolled-back volumes, larger volumes, backup and restore."""

import json
from datetime import UTC, datetime

import pytest

from support.commands import failure, wait_for
from support.namespace import is_ready

CLAIMS = [f"data-dwell-{ordinal}" for ordinal in range(3)]
KEY = "--key-file=/etc/dwell/repository/key"


def back_up(namespace, job):
    namespace.kubectl("create", "job", job, "--from=cronjob/dwell-backup")
    pods = wait_for("the backup pod", lambda: namespace.get("pods", f"--selector=job-name={job}"))
    namespace.wait_finished(pods[0]["metadata"]["name"])


@pytest.fixture
def shared_volume(namespace):
    """The values for encrypted repositories under /shared."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"}, "spec": spec})
    namespace.kubectl("create", "secret", "generic", "key", f"--from-literal=key={'k' * 32}")
    return {
        "repository": {"keySecret": "key"},
        "extraVolumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}],
        "extraVolumeMounts": [{"name": "shared", "mountPath": "/shared"}],
    }


@pytest.fixture
def expandable_volumes(cluster):
    for each in json.loads(cluster.kubectl("get", "storageclasses", "--output=json"))["items"]:
        default = each["metadata"].get("annotations", {}).get("storageclass.kubernetes.io/is-default-class")
        if default == "true" and not each.get("allowVolumeExpansion"):
            pytest.skip("the default StorageClass does not allow volume expansion")


def test_a_bootstrap_pod_rejoins_after_losing_its_volume(namespace, release, traffic):
    release.install()
    before = release.members()["dwell-0"]["node_id"]
    with traffic, traffic.step("delete a claim and its pod"):
        namespace.kubectl("delete", "persistentvolumeclaim/data-dwell-0", "pod/dwell-0")
        release.wait_ready()
        release.wait_healthy(3)
    assert release.members()["dwell-0"]["node_id"] != before


def test_pods_that_lost_all_volumes_wait_for_the_administrator(namespace, release):
    release.install()
    release.upgrade()
    release.scale(0)
    namespace.kubectl("delete", "persistentvolumeclaims", *CLAIMS)
    release.scale(3)
    wait_for("a refusal", lambda: namespace.get("events", "--field-selector=reason=DataMissing"), timeout=90)
    namespace.kubectl("patch", "configmap/dwell-cluster", "--type=merge", '--patch={"data":null}')
    release.wait_ready()


def test_a_pod_refuses_a_rolled_back_volume_until_it_is_replaced(namespace, release, client_image):
    def edit_volume(pod, statement):
        """Stops every pod, so that no leader remembers what dwell-2 acknowledged, and runs Python on its volume."""
        release.scale(0)
        wait_for("all pods to stop", lambda: not release.pods())
        volumes = {"volume": {"persistentVolumeClaim": {"claimName": "data-dwell-2"}}}
        command = ["python3", "-c", f"import os, shutil; os.chdir('/volume'); {statement}"]
        namespace.start_pod(pod, client_image, command, volumes=volumes, spec={"securityContext": {"fsGroup": 65532}})
        namespace.wait_finished(pod)
        namespace.kubectl("delete", "pod", pod)
        release.scale(3)

    def refused():
        events = namespace.get("events", "--field-selector=reason=DataRolledBack")
        return {event["involvedObject"]["name"] for event in events}

    release.install()
    edit_volume("snapshot", "shutil.copytree('data', 'snapshot')")
    release.wait_ready()
    release.dwell("queue", "declare", "newer")
    assert not refused()

    edit_volume("roll-back", "shutil.rmtree('data'); os.rename('snapshot', 'data')")
    wait_for("a refusal", refused)
    wait_for("the other pods to serve", lambda: release.dwell("queue", "describe", "newer"))
    assert not is_ready(release.pods()["dwell-2"])

    namespace.kubectl("delete", "persistentvolumeclaim/data-dwell-2", "pod/dwell-2")
    release.wait_ready()
    release.wait_healthy(3)
    assert refused() == {"dwell-2"}


def test_volumes_grow_without_a_restart(expandable_volumes, namespace, release, traffic):
    def sizes():
        return [claim["spec"]["resources"]["requests"]["storage"] for claim in namespace.get("persistentvolumeclaims")]

    release.install()
    before = release.containers()
    with traffic:
        with traffic.step("grow the volumes"):
            release.upgrade({"persistence": {"size": "30Gi"}})
        assert sizes() == ["30Gi"] * 3
        assert release.containers() == before
        with traffic.step("upgrade the replaced StatefulSet"):
            release.upgrade({"replicaCount": 4})
        assert sizes() == ["30Gi"] * 4


def test_volume_settings_can_be_changed_and_rolled_back(expandable_volumes, namespace, release, traffic):
    release.install()
    before = release.containers()
    with traffic, traffic.step("change the volume settings and roll back"):
        annotations = {"example.com/note": "it's $(POD_NAME): #1"}
        release.upgrade({"persistence": {"annotations": annotations, "storageClass": "new"}})
        release.rollback()
    assert release.containers() == before


def test_a_scheduled_backup_restores_all_pending_messages(namespace, release, traffic, shared_volume):
    source = {"url": "/shared/backups"}
    # The scenario starts the Jobs itself, so the schedule is one that rarely fires.
    release.install({**shared_volume, "backup": {**source, "keep": 2, "schedule": "0 0 29 2 *"}})
    with traffic:
        with traffic.step("back up under load"):
            back_up(namespace, "first")
            back_up(namespace, "second")
        with traffic.step("back up, delete all data and restore", outage=True), traffic.paused():
            back_up(namespace, "third")
            release.uninstall()
            assert "never overwrites" in failure(release.install, {"restore": source})
            release.uninstall()
            namespace.kubectl("delete", "persistentvolumeclaims", *CLAIMS)
            assert "mistyped" in failure(release.install, {"restore": {**source, "backup": "mistyped"}})
            assert not release.pods()
            release.uninstall()
            release.install({"restore": source})
            release.wait_healthy(3)
            release.dwell("cluster", "resume")
        with traffic.step("restart a restored pod"):
            namespace.kubectl("delete", "pod/dwell-0")
            release.wait_ready()
    assert len(release.query("backup", "list", source["url"], KEY)[0]["backups"]) == 2


def test_the_archive_restores_all_pending_messages(namespace, release, traffic, shared_volume):
    def wait_archived(url):
        now = datetime.now(UTC)
        names = {row["name"] for row in release.query("namespace", "list")}

        def archived():
            periods = release.query("backup", "list", url, KEY)[0]["archive"]
            return names <= {each["namespace"] for each in periods if datetime.fromisoformat(each["to"]) > now}

        wait_for(f"the recovery point of {url}", archived)

    release.install({**shared_volume, "archive": {"url": "/shared/first"}})
    with traffic, traffic.step("delete all data and restore", outage=True), traffic.paused():
        wait_archived("/shared/first")
        release.uninstall()
        namespace.kubectl("delete", "persistentvolumeclaims", *CLAIMS)
        release.install({"restore": {"url": "/shared/first"}, "archive": {"url": "/shared/second"}})
        release.wait_healthy(3)
        assert release.metric("dwell-0", "dwell_namespace_paused") == 1
        release.dwell("cluster", "resume")
    wait_archived("/shared/second")
