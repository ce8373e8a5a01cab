"""Autoscaling with the KEDA operator and deploy/keda/scaledobject.yaml.

The operator scales between zero and one replica. More replicas would also need KEDA's metrics API server.
"""

import pytest
import yaml

from support.commands import ROOT, TOOLS, run, wait_for
from support.images import tool_image
from support.namespace import RESTRICTED

KEDA = TOOLS / "keda"
QUEUE, WORKERS, MESSAGES = "renderings", "renderers", 5


@pytest.fixture
def keda(node, namespace, tmp_path):
    """The operator. It runs only on the built-in cluster, because it needs cluster-wide definitions and permissions."""
    assert (KEDA / "operator").exists(), "KEDA is not installed; run `tools/setup keda`"
    node.kubectl("apply", "--server-side", "--filename", KEDA / "crds")
    node.kubectl("wait", "--for=condition=Established", "--filename", KEDA / "crds")
    # The operator does not start without a certificate for its own gRPC server.
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    run("openssl", "req", "-x509", "-nodes", "-subj", "/CN=keda", "-out", certificate, "-keyout", key)
    namespace.kubectl("create", "secret", "generic", "keda", f"--from-file={certificate},{key},ca.crt={certificate}")
    namespace.kubectl("create", "serviceaccount", "keda")
    account = f"--serviceaccount={namespace.name}:keda"
    node.kubectl("create", "clusterrolebinding", namespace.name, "--clusterrole=cluster-admin", account)
    namespace.start_pod(
        "keda",
        tool_image(node, KEDA / "operator"),
        ["/tool"],
        env={"WATCH_NAMESPACE": namespace.name, "POD_NAMESPACE": namespace.name},
        volumes={"certs": {"secret": {"secretName": "keda"}}},
        spec={"serviceAccountName": "keda"},
    )
    yield
    try:
        # Only the operator removes the finalizers of these objects.
        namespace.kubectl("delete", "scaledobjects,triggerauthentications", "--all", "--timeout=60s")
    finally:
        node.kubectl("delete", "clusterrolebinding", namespace.name)


def create_workers(release):
    """Creates a Deployment of consumers with no replicas."""
    release.dwell("user", "add", "worker", f"--read={QUEUE}", stdin="worker-password")
    container = {
        "name": "worker",
        "image": f"dwell:{release.values['image']['tag']}",
        "args": ["consume", QUEUE, f"--server={release.host}:7600", "--tls-ca=/tls/ca.crt", "--user=worker"],
        "env": [{"name": "DWELL_PASSWORD", "value": "worker-password"}],
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
        "securityContext": RESTRICTED,
    }
    authority = {"secretName": "dwell-tls", "items": [{"key": "ca.crt", "path": "ca.crt"}]}
    pod = {"containers": [container], "volumes": [{"name": "tls", "secret": authority}], "enableServiceLinks": False}
    labels = {"app": WORKERS}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    release.namespace.apply(
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": WORKERS}, "spec": spec}
    )


def apply_example(release):
    for manifest in yaml.safe_load_all((ROOT / "deploy/keda/scaledobject.yaml").read_text()):
        if manifest["kind"] == "ScaledObject":
            manifest["spec"] |= {"pollingInterval": 2, "cooldownPeriod": 2}
            manifest["spec"]["triggers"][0]["metadata"] |= {"scalerAddress": f"{release.host}:7600", "leadTime": "1h"}
        release.namespace.apply(manifest)


@pytest.mark.usefixtures("keda")
def test_keda_starts_a_worker_before_messages_are_due(release, namespace):
    def replicas():
        return namespace.get("deployment", WORKERS)["spec"]["replicas"]

    def metric(name):
        return release.metric("dwell-0", name)

    def inactive():
        conditions = namespace.get("scaledobject", WORKERS).get("status", {}).get("conditions", [])
        status = {each["type"]: each["status"] for each in conditions}
        assert (status.get("Ready"), status.get("Active")) == ("True", "False"), conditions
        return any(release.metric(pod, "dwell_scaler_streams") for pod in release.pods())

    release.install()
    release.dwell("queue", "declare", QUEUE)
    release.dwell("user", "add", "keda", "--no-password", f"--read={QUEUE}")
    release.dwell("publish", QUEUE, "--body=scene", f"--count={MESSAGES}", "--delay=2h")
    create_workers(release)
    apply_example(release)
    wait_for("KEDA to find nothing due within the lead time", inactive)
    assert replicas() == 0

    release.dwell("reschedule", QUEUE, "--all", "--delay=30m")
    wait_for("a worker to connect", lambda: metric("dwell_queue_consumers") == 1)
    assert metric("dwell_queue_delivered_total") == 0

    release.dwell("reschedule", QUEUE, "--all", "--delay=1s")
    wait_for("the worker to finish", lambda: metric("dwell_queue_acknowledged_total") == MESSAGES)
    wait_for("KEDA to stop the worker", lambda: replicas() == 0)
