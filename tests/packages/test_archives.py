"""The wheels, the npm package, the binary archive and the SBOM, on a system where the Debian package is not installed."""

import json
import shutil
import tarfile
from pathlib import Path

from celery import Celery

import dwell
from conftest import shell


def test_the_wheels_provide_a_test_server(dwell_test_server):
    assert shutil.which("dwell") is None
    with dwell.connect() as client:
        reminders = client.queue("reminders").declare()
        reminders.publish("call Ada", delay="7d")
        assert reminders.receive() is None
        dwell_test_server.advance("7d")
        assert reminders.receive().text() == "call Ada"


def test_the_celery_wheel_registers_its_transport(dwell_test_server):
    with Celery(broker="dwell://") as app, dwell.connect() as client:
        app.send_task("add", countdown=3600)
        dwell_test_server.advance("2h")
        assert client.queue("celery").receive() is not None


def test_the_archive_unpacks_into_a_prefix(tmp_path):
    shell(f"tar --extract --strip-components=1 --directory {tmp_path} --file /packages/dwell-*-$(uname -m).tar.gz")
    assert shell(f"{tmp_path}/bin/dwell --version").startswith("dwell ")
    assert "--delay" in shell(f"MANPATH={tmp_path}/share/man man dwell-publish")
    licenses = (tmp_path / "share/doc/dwell/THIRD-PARTY-LICENSES").read_text()
    assert "rocksdb/LICENSE.Apache" in licenses and "preact" in licenses


def test_the_sbom_lists_the_crates_in_the_binary():
    [sbom] = Path("/packages").glob("*.cdx.json")
    components = json.loads(sbom.read_text())["components"]
    assert len({component["purl"] for component in components}) == len(components)
    crates = {component["name"] for component in components}
    assert {"librocksdb-sys", "openraft", "rustls"} <= crates
    assert not {"proptest", "turmoil"} & crates


def test_the_npm_package_contains_its_entry_points():
    [package] = Path("/packages").glob("dwell-client-*.tgz")
    with tarfile.open(package) as archive:
        exports = json.load(archive.extractfile("package/package.json"))["exports"]
        entry_points = {path.replace("./", "package/", 1) for export in exports.values() for path in export.values()}
        assert entry_points and entry_points <= set(archive.getnames())
