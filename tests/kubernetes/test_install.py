"""Installation with Helm, from rendered templates, and from the plain manifests."""

import re
import shlex

import pytest

from support.commands import ROOT, run, wait_for


def credentials(namespace):
    return [namespace.secret(name) for name in ("dwell-tls", "dwell-admin")]


def assert_strict_certificates(namespace, directory):
    for name, text in namespace.secret("dwell-tls").items():
        (directory / name).write_text(text)
    run("openssl", "verify", "-x509_strict", "-CAfile", "ca.crt", "tls.crt", cwd=directory)


def test_a_default_install_passes_helm_test_and_survives_a_reinstall(namespace, release, traffic, tmp_path):
    release.install()
    spec = release.pods()["dwell-0"]["spec"]
    assert spec["securityContext"]["runAsUser"] == 65532
    assert spec["containers"][0]["securityContext"]["readOnlyRootFilesystem"]
    assert release.metric("dwell-0", "dwell_memory_watermark_bytes") == 1152 * 2**20
    assert_strict_certificates(namespace, tmp_path)
    before = credentials(namespace), release.members()["dwell-0"]["cluster_id"]

    with traffic:
        with traffic.step("uninstall and reinstall", outage=True), traffic.paused():
            release.uninstall()
            release.install()
        assert (credentials(namespace), release.members()["dwell-0"]["cluster_id"]) == before

        with traffic.step("helm test"):
            assert re.search(r"Phase:\s+Succeeded", namespace.helm("test", "dwell", "--timeout=60s"))
    assert not [path for path in release.chart.rglob("*") if path.is_symlink()], "Helm warns about symbolic links"


@pytest.mark.parametrize(
    "arguments",
    ["namespace/{}", "statefulset/dwell --cascade=foreground", "all --all"],
    ids=["namespace", "owner", "all"],
)
def test_pods_do_not_wait_for_replacements_that_cannot_be_created(namespace, release, arguments):
    release.install()
    namespace.kubectl("delete", "--wait=false", *arguments.format(namespace.name).split())
    wait_for("all pods to stop", lambda: not release.pods(), timeout=60)


def test_rendered_templates_can_be_applied_repeatedly(namespace, release, traffic):
    assert release.template() == release.template({}, "--is-upgrade")
    namespace.apply(release.template({}, "--skip-tests"))
    release.wait_ready()
    before = credentials(namespace), release.containers()

    with traffic:
        with traffic.step("apply again"):
            assert release.template() == release.template({}, "--dry-run=server", "--take-ownership")
            namespace.apply(release.template({}, "--skip-tests"))
        for replicas in (4, 3):
            with traffic.step(f"apply with {replicas} replicas"):
                namespace.apply(release.template({"replicaCount": replicas}, "--skip-tests"))
                release.wait_ready()
                release.wait_healthy(replicas)
        assert (credentials(namespace), release.containers()) == before
        release.as_client("user", "list")


def test_upgrade_hooks_can_run_before_anything_is_installed(namespace, release):
    """Argo CD runs the pre-upgrade hooks before every sync, including the first."""
    documents = release.template().split("\n---\n")
    namespace.apply("\n---\n".join(each for each in documents if re.search(r"helm.sh/hook\W.*pre-upgrade", each)))
    namespace.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=60s")
    assert all(credentials(namespace))


def test_the_plain_manifests_work_with_the_documented_commands(namespace, release, traffic, dwell_tag, tmp_path):
    section = (ROOT / "docs/operations/kubernetes.md").read_text().split("## Install without Helm")[1]
    commands = re.search(r"```sh\n(.*?)```", section, re.S)[1].replace("kubectl create namespace dwell", "")
    scope = shlex.join(["--context", namespace.cluster.context, "--namespace", namespace.name])
    commands = commands.replace(".dwell.svc", f".{namespace.name}.svc").replace("--namespace dwell", scope)
    assert commands.count("kubectl") == commands.count(scope), "a command would use the current context"
    namespace.cluster.run("sh", "-ec", commands, cwd=tmp_path)

    manifests = (ROOT / "deploy/kubernetes/dwell.yaml").read_text()
    for pattern, replacement in (
        (r"namespace: dwell\b", f"namespace: {namespace.name}"),
        (r"\.dwell\.svc", f".{namespace.name}.svc"),
        (r"image: .*", f"image: dwell:{dwell_tag}"),
        (r"cpu: 500m", "cpu: 100m"),
    ):
        manifests = re.sub(pattern, replacement, manifests)
    namespace.apply("\n---\n".join(each for each in manifests.split("\n---\n") if "kind: Namespace" not in each))
    release.wait_ready()
    assert_strict_certificates(namespace, tmp_path)
    # The manifests do not enable AMQP.
    traffic.clients.remove("pika/default")
    with traffic:
        release.wait_healthy(3)
