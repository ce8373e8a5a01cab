"""Scaling by upgrade, rollback and `kubectl scale`."""

from support.commands import CommandFailed, failure, wait_for


def create_dependent_namespace(release):
    """Creates namespaces until one has two of its three replicas on pods 3 and 4, and returns its name."""
    release.wait_healthy(5)
    members = release.members()
    departing = {members[pod]["node_id"] for pod in ("dwell-3", "dwell-4")}
    for number in range(10):
        release.dwell("namespace", "create", f"tenant-{number}", "--replicas=3")
        for row in release.query("namespace", "list"):
            if row["name"].startswith("tenant-") and departing <= set(row["node_ids"]):
                return row["name"]
    raise AssertionError("no namespace was placed on both pods")


def test_rollbacks_and_upgrades_drain_pods_before_removing_them(release, traffic):
    release.install()
    # A rollback runs the hooks of its target revision, so the target is an upgrade that did not scale down.
    release.upgrade()
    release.upgrade({"replicaCount": 5})
    traffic.clients.append(f"python/{create_dependent_namespace(release)}")

    with traffic:
        with traffic.step("roll back to 3"):
            release.rollback()
            release.wait_healthy(3)
        with traffic.step("upgrade to 5 on the retained volumes"):
            release.upgrade({"replicaCount": 5})
            create_dependent_namespace(release)
        with traffic.step("upgrade to 3"):
            release.upgrade({"replicaCount": 3})
            release.wait_healthy(3)


def test_kubectl_scale_drains_pods_and_a_conflicting_upgrade_removes_nothing(release, traffic):
    release.install()
    with traffic:
        with traffic.step("kubectl scale to 5"):
            release.scale(5)
            release.wait_ready()
            create_dependent_namespace(release)
        with traffic.step("upgrade with replicaCount=3"):
            assert "conflict" in release.refused({})
            release.wait_healthy(5)
        with traffic.step("kubectl scale to 3"):
            release.scale(3)
            release.wait_ready()
            release.wait_healthy(3)


def test_an_impossible_scale_down_waits_and_a_forced_one_can_be_undone(namespace, release, traffic):
    release.install({"replicaCount": 5})
    dependent = create_dependent_namespace(release)
    release.dwell("namespace", "create", "five-replicas", "--replicas=5")
    traffic.clients.append(f"python/{dependent}")

    def status_names_the_namespace_and_the_remedy():
        try:
            output = release.dwell("cluster", "status", with_stderr=True)
        except CommandFailed as error:
            output = error.output
        assert dependent in output and "scale" in output.lower(), output
        return True

    with traffic:
        with traffic.step("impossible scale-down, then scale up"):
            release.scale(3)
            assert "five-replicas" in release.wait_delayed("dwell-3", "dwell-4")
            traffic.wait_for_progress()
            assert len(release.pods()) == len(release.members()) == 5
            release.scale(5)
            release.wait_ready()
            dependent = create_dependent_namespace(release)

        with traffic.step("forced scale-down, then scale up", outage=True):
            release.scale(3)
            release.wait_delayed("dwell-3", "dwell-4")
            namespace.kubectl("delete", "pods", "dwell-3", "dwell-4", "--grace-period=1", "--timeout=60s")
            wait_for("cluster status to report the outage", status_names_the_namespace_and_the_remedy, timeout=60)
            prune = ("pod", "prune", "--replicas=3", f"--host={release.pod_host}")
            assert dependent in failure(release.dwell, *prune, timeout=60)
            release.scale(5)
            release.wait_ready()
            release.wait_healthy(5)
