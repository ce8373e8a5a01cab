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
            output = release.dwell("status", with_stderr=True)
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
            wait_for("`dwell status` to report the outage", status_names_the_namespace_and_the_remedy, timeout=60)
            prune = ("pod", "prune", "--replicas=3", f"--host={release.pod_host}")
            assert dependent in failure(release.dwell, *prune, timeout=60)
            release.scale(5)
            release.wait_ready()
            release.wait_healthy(5)


def test_scaling_to_zero_and_back_to_fewer_pods_removes_no_member(namespace, release):
    release.install({"replicaCount": 5})
    dependent = create_dependent_namespace(release)
    members = {pod: row["node_id"] for pod, row in release.members().items()}
    for name in ("default", dependent):
        release.dwell("queue", "declare", "orders", f"--namespace={name}")
        release.dwell("publish", "orders", "--body=x", "--message-id=kept", "--delay=1h", f"--namespace={name}")
    get = ("get", "orders", "--message-id=kept", "--timeout=5s")
    way_back = f"kubectl scale statefulset dwell --namespace {namespace.name} --replicas 5"

    def names_the_way_back(output):
        assert way_back in output, output
        return True

    release.scale(0)
    wait_for("all pods to stop", lambda: not release.pods())
    release.scale(3)
    release.wait_ready()
    release.as_client("publish", "orders", "--body=x")
    wait_for("the error", lambda: names_the_way_back(failure(release.as_client, *get, f"--namespace={dependent}")))
    wait_for("the log entry", lambda: names_the_way_back(namespace.kubectl("logs", "dwell-0")))
    status = failure(release.dwell, "status")
    assert way_back in status and f"`{dependent}` has lost its majority" in status, status
    # A removed member would join again with its old ID, so this must be checked before the pods return.
    assert all(f"{pod}.dwell-peers" in status for pod in members), status

    release.scale(5)
    release.wait_ready()
    release.wait_healthy(5)
    assert {pod: row["node_id"] for pod, row in release.members().items()} == members
    for name in ("default", dependent):
        assert "scheduled" in release.dwell(*get, f"--namespace={name}")


def test_scaling_to_zero_and_back_to_one_pod_serves_its_own_namespaces(release):
    release.install()
    release.wait_healthy(3)
    for number in range(3):
        release.dwell("namespace", "create", f"single-{number}", "--replicas=1")
    first = release.members()["dwell-0"]["node_id"]
    name = next(row["name"] for row in release.query("namespace", "list") if row["node_ids"] == [first])
    release.dwell("user", "set-permissions", "admin", "--configure=.*", f"--namespace={name}")

    release.scale(0)
    wait_for("all pods to stop", lambda: not release.pods())
    release.scale(1)
    release.wait_ready()
    release.as_client("queue", "declare", "orders", f"--namespace={name}")
    assert "--replicas 3`" in failure(release.as_client, "queue", "list", "--timeout=5s")
