"""Passwords and certificates."""

import json

from support.commands import failure, run, wait_for


def wait_until_certificate_is_served(namespace, release):
    """Waits until every pod serves the certificate that is in the Secret, and returns it."""
    namespace.refresh_secrets()
    expected = namespace.secret("dwell-tls")["tls.crt"]
    script = "import ssl, sys\nfor host in sys.argv[1:]: print(ssl.get_server_certificate((host, 7600)))"
    command = ["python3", "-c", script, *(pod["status"]["podIP"] for pod in release.pods().values())]

    def served():
        return namespace.kubectl("exec", "traffic", "--", *command).split() == expected.split() * 3

    wait_for("the pods to reload the certificate", served)
    return expected


def test_pods_do_not_depend_on_the_password_and_can_reset_it(namespace, release, traffic):
    release.install()
    release.upgrade()
    with traffic:
        with traffic.step("change the password and roll back"):
            release.dwell("user", "set-password", "admin", stdin="changed-password")
            patch = {"stringData": {"password": "changed-password"}}
            namespace.kubectl("patch", "secret/dwell-admin", "--patch", json.dumps(patch))
            release.rollback("1")
            assert namespace.secret("dwell-admin")["password"] == "changed-password"
            release.as_client("user", "list")

        with traffic.step("replace a volume while the password is lost"):
            release.dwell("user", "set-password", "admin", stdin="forgotten-password")
            assert "password" in failure(release.as_client, "user", "list")
            namespace.kubectl("delete", "persistentvolumeclaim/data-dwell-1", "pod/dwell-1")
            release.wait_ready()
            release.wait_healthy(3)

        release.dwell("user", "set-password", "admin", stdin="recovered-password")
        release.as_client("user", "list", password="recovered-password")


def test_certificates_are_reissued_without_a_restart(namespace, release, traffic):
    release.install()
    before = namespace.secret("dwell-tls")["ca.crt"], release.containers()
    with traffic:
        with traffic.step("add names"):
            release.upgrade({"tls": {"extraNames": ["dwell.example.com", "192.0.2.1"]}})
            certificate = wait_until_certificate_is_served(namespace, release)
            names = run("openssl", "x509", "-noout", "-ext", "subjectAltName", stdin=certificate)
            assert "DNS:dwell.example.com" in names and "IP Address:192.0.2.1" in names
        with traffic.step("delete the Secret and upgrade"):
            namespace.kubectl("delete", "secret/dwell-tls")
            release.upgrade()
            assert wait_until_certificate_is_served(namespace, release) != certificate
    assert (namespace.secret("dwell-tls")["ca.crt"], release.containers()) == before


def test_an_upgrade_renews_certificates_that_expire_soon(namespace, release, traffic, tmp_path):
    release.install()
    for name, prefix in [("dwell-ca", "ca"), ("dwell-tls", "node")]:
        for extension in ("crt", "key"):
            (tmp_path / f"{prefix}.{extension}").write_text(namespace.secret(name)[f"tls.{extension}"])
    x509 = ("openssl", "x509", "-copy_extensions", "copy")
    request = run(*x509, "-x509toreq", "-in", "node.crt", "-signkey", "node.key", cwd=tmp_path)
    ending = run(*x509, "-req", "-CA", "ca.crt", "-CAkey", "ca.key", "-days", "20", stdin=request, cwd=tmp_path)
    namespace.kubectl("patch", "secret/dwell-tls", "--patch", json.dumps({"stringData": {"tls.crt": ending}}))
    before = namespace.secret("dwell-tls")["ca.crt"], release.containers()
    with traffic, traffic.step("renew"):
        wait_until_certificate_is_served(namespace, release)
        wait_for("the warning", lambda: "days_left" in namespace.kubectl("logs", "dwell-0"))
        namespace.helm("upgrade", "dwell", release.chart, "--reuse-values", "--timeout=90s")
        renewed = wait_until_certificate_is_served(namespace, release)
        run("openssl", "x509", "-checkend", str(360 * 86400), stdin=renewed)
        namespace.helm("test", "dwell", "--timeout=60s")
    assert (namespace.secret("dwell-tls")["ca.crt"], release.containers()) == before


def test_pods_join_and_leave_without_node_authentication(namespace, release):
    release.install({"config": {"node_authentication": False}})
    assert "lacks the administrator role" in failure(release.dwell, "user", "list")
    namespace.helm("test", "dwell", "--timeout=60s")
    for replicas in (4, 3):
        release.upgrade({"replicaCount": replicas})
        release.wait_healthy(replicas)


def test_tls_and_authentication_can_be_enabled_only_while_no_pods_run(namespace, release, traffic):
    def security(enabled):
        return {"insecure": not enabled, "tls": {"enabled": enabled}, "authentication": {"enabled": enabled}}

    release.install(security(False))
    with traffic:
        with traffic.step("refused upgrade"):
            assert "tls" in release.refused(security(True)).lower()
        with traffic.step("stop all pods and upgrade", outage=True), traffic.paused():
            release.scale(0)
            release.wait_ready()
            release.upgrade(security(True), "--force-conflicts")
            namespace.refresh_secrets()
            traffic.create_user()
            wait_for("the clients' CA", lambda: namespace.kubectl("exec", "traffic", "--", "ls", "/tls/ca.crt"))
