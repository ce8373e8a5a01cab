"""Fixtures for the system that `run` boots. The wheels are installed in /venv, which is not on the PATH."""

import subprocess
from pathlib import Path

import pytest

pytest_plugins = ["dwell.testing"]


def shell(command, **options):
    """Runs a Bash command and returns its output. Fails the test unless the command succeeds."""
    result = subprocess.run(["bash", "-ec", command], capture_output=True, text=True, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


@pytest.fixture
def debian_package():
    """Installs the Debian package for one test."""
    shell("apt-get install --yes --no-install-recommends /packages/dwell_*.deb")
    yield
    shell("dpkg --purge dwell")
    assert not Path("/etc/dwell").exists()
