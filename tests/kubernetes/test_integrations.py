"""The outbox relay and HTTP push."""

import shutil
import tempfile
from pathlib import Path

import pytest

from support.commands import SUITE, wait_for


@pytest.fixture
def database_url(node):
    """The URL of a PostgreSQL server on the node, which only the node and its pods can reach."""
    address = node.kubectl("get", "node/node", "--output=jsonpath={.status.addresses[?(@.type=='InternalIP')].address}")
    programs = Path(shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))).parent
    with tempfile.TemporaryDirectory(prefix="dwell-postgres-") as data:
        # PostgreSQL refuses to run as root.
        shutil.chown(data, "nobody")
        pg_ctl = ("setpriv", "--reuid=nobody", programs / "pg_ctl", f"--pgdata={data}")
        node.run(*pg_ctl, "init", "--options=--username=shop --encoding=UTF8 --no-locale --no-sync", cwd=data)
        Path(data, "pg_hba.conf").write_text("host all all all trust\n")
        node.run(*pg_ctl, "start", f"--log={data}/log", f"--options=-h {address} -k {data}", cwd=data)
        yield f"postgres://shop@{address}/postgres?sslmode=disable"
        node.run(*pg_ctl, "stop", "--mode=immediate", cwd=data)


def test_an_outbox_row_is_pushed_to_a_webhook(node, database_url, namespace, release, client_image):
    namespace.start_pod("webhook", client_image, ["python3", "-c", (SUITE / "pods/webhook.py").read_text()])
    address = wait_for("the webhook's address", lambda: namespace.get("pod/webhook")["status"].get("podIP"))
    release.install({"push": {"allow": [address]}, "networkPolicy": {"push": {"ports": [8080]}}})
    release.dwell("queue", "declare", "hooks", f"--push-url=http://{address}:8080/", "--push-format=raw")

    node.run("psql", database_url, "--set=ON_ERROR_STOP=1", stdin=release.dwell("outbox", "init"))
    namespace.kubectl("create", "secret", "generic", "shop-database", f"--from-literal=url={database_url}")
    release.dwell("user", "add", "outbox", "--no-password", "--write=hooks", "--read=hooks")
    release.upgrade({"outbox": {"enabled": True, "databaseSecret": {"name": "shop-database"}}})
    namespace.kubectl("rollout", "status", "deployment/dwell-outbox", "--timeout=90s")

    insert = "INSERT INTO dwell.outbox (queue, body, delay) VALUES ('hooks', 'order-7', '1 second')"
    node.run("psql", database_url, "--command", insert)
    assert "order-7" in namespace.wait_finished("webhook")
