"""The Debian package: its service, its documentation, and the tutorial."""

import doctest
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from conftest import shell

pytestmark = pytest.mark.usefixtures("debian_package")

WAIT_READY = "curl --silent --fail --retry 60 --retry-delay 1 --retry-all-errors localhost:7602/readyz"


def service(name):
    return shell(f"systemctl show dwell --value --property {name}").strip()


def test_the_system_has_no_compiler():
    assert not any(shutil.which(compiler) for compiler in ["cc", "c++", "gcc", "clang", "rustc", "cargo"])


def test_the_service_waits_for_the_administrator():
    assert (service("ActiveState"), service("UnitFileState")) == ("inactive", "disabled")


def test_the_service_keeps_messages_through_a_crash_an_upgrade_and_removal():
    shell(f"systemctl enable --now dwell && {WAIT_READY}")
    shell("dwell queue declare kept && dwell publish kept --body hello --delay 1d --message-id a")
    crashed = service("MainPID")
    assert Path("/proc", crashed).owner() == "dwell"

    os.kill(int(crashed), signal.SIGKILL)
    shell(WAIT_READY)
    restarted = service("MainPID")
    assert restarted != crashed

    shell("dpkg --install /packages/dwell_*.deb")
    assert service("MainPID") == restarted

    shell("dpkg --purge dwell && dpkg --install /packages/dwell_*.deb")
    assert service("ActiveState") == "inactive"
    shell(f"systemctl start dwell && {WAIT_READY}")
    assert "hello" in shell("dwell get kept --message-id a")
    shell("systemctl stop dwell")
    assert service("Result") == "success"


def test_a_backup_can_be_restored_before_the_first_start():
    shell(f"systemctl start dwell && {WAIT_READY}")
    shell("dwell queue declare restored && dwell publish restored --body hello --delay 1d --message-id a")
    shell("dwell backup create --to /srv/backup && chown --recursive dwell /srv/backup")
    shell("dpkg --purge dwell && rm --recursive /var/lib/dwell && dpkg --install /packages/dwell_*.deb")

    shell("dwell backup restore /srv/backup --config /etc/dwell/dwell.toml", user="dwell")
    shell(f"systemctl start dwell && {WAIT_READY}")
    assert "hello" in shell("dwell get restored --message-id a")


def test_root_cannot_restore_or_salvage_the_data_directory_of_the_service():
    shell(f"systemctl start dwell && {WAIT_READY} && systemctl stop dwell")
    for command in ["backup restore /srv/backup", "cluster salvage"]:
        assert "sudo --user" in shell(f"! dwell {command} --config /etc/dwell/dwell.toml 2>&1")
    assert shell("find /var/lib/dwell -user root") == ""


def test_manual_pages_and_completion_work():
    assert "--delay" in shell("man dwell-publish")
    script = ". /usr/share/bash-completion/completions/dwell; COMP_WORDS=(dwell publ) COMP_CWORD=1 COMP_TYPE=9"
    assert shell(f"{script}; _clap_complete_dwell dwell publ; echo $COMPREPLY") == "publish\n"


def test_the_tutorial(tmp_path):
    tutorial = Path("getting-started.md").read_text()
    with subprocess.Popen(["dwell", "dev"], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as cluster:

        def printed(pattern):
            return next(found[0] for line in cluster.stdout if (found := re.search(pattern, line)))

        try:
            export = printed("export DWELL_SERVER=.*")
            assert export in tutorial
            for section in tutorial.split("\n## "):
                if section.startswith("Crash the leader"):
                    shell(printed(r"kill -9 \d+"))
                follow(section, export)
        finally:
            cluster.terminate()


def follow(section, export):
    """Runs a section's `console` and `python` blocks, and its `curl` command."""
    for language, code in re.findall(r"```(\w+)\n(.*?)```", section, flags=re.S):
        if language == "console":
            for command, expected in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", code, flags=re.M):
                actual = shell(f"{export}; {command}")
                flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
                assert doctest.OutputChecker().check_output(expected, actual, flags), f"{command}: {actual}"
        elif language == "python":
            assert "Cleo" in shell(f"{export}; /venv/bin/python", input=code)
        elif code.startswith("curl"):
            assert "call Ben" in shell(code)
