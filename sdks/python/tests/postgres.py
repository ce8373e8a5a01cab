"""A pytest plugin that provides a PostgreSQL database with an outbox."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from dwell.testing.process import run_command

_NOBODY = 65534
"""The user and group that replace root, as which PostgreSQL refuses to run."""


@pytest.fixture(scope="session")
def database_url() -> Iterator[str]:
    """Starts a PostgreSQL server, creates the outbox in it, and provides the superuser's URL."""
    programs = _programs()
    user = _NOBODY if os.geteuid() == 0 else None

    with tempfile.TemporaryDirectory(prefix="dwell-postgres-") as directory:
        if user:
            os.chown(directory, user, user)

        def run(program: str, *arguments: str) -> None:
            command = [str(programs / program), "--pgdata=data", *arguments]
            subprocess.run(command, cwd=directory, env={}, user=user, group=user, check=True)

        run("initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=postgres")
        # A Unix socket needs no free port.
        run("pg_ctl", "start", "--log=log", f"--options=-F -h '' -k '{directory}'")
        try:
            url = f"postgresql://postgres@{quote(directory, safe='')}/postgres"
            with run_command(["outbox", "init", "--apply"], {"DWELL_OUTBOX_DATABASE_URL": url}) as command:
                command.result()
            yield url
        finally:
            run("pg_ctl", "stop", "--mode=immediate")


def _programs() -> Path:
    """Returns the directory of PostgreSQL's programs, which are on the PATH or where Debian installs them."""
    debian = map(str, Path("/usr/lib/postgresql").glob("*/bin"))
    initdb = shutil.which("initdb", path=os.pathsep.join([*os.get_exec_path(), *debian]))
    assert initdb, "cannot find `initdb`; install it with `tools/setup postgres`"
    return Path(initdb).resolve().parent
