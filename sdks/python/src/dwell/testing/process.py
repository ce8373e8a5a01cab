"""Runs the `dwell` binary as a child process, and points the environment to it."""

import os
import shlex
import shutil
import subprocess
import sysconfig
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from dwell.errors import DwellError

_STOP_TIMEOUT_S = 30


@contextmanager
def run_server(arguments: Sequence[str], *, ready: str) -> Iterator[list[str]]:
    """Runs `dwell` until the block ends or Python dies. Yields its output up to the first line that contains `ready`.

    Raises `DwellError` if the binary is missing or exits before it is ready.
    """
    command = [_binary(), *arguments]
    variables = _child_environment({})
    with ExitStack() as held:
        # A pipe that nobody reads would fill up and block the server.
        log = held.enter_context(tempfile.TemporaryFile("w+"))
        server = held.enter_context(
            subprocess.Popen(
                command, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True
            )
        )
        held.callback(_stop, server)
        # The kernel closes the watchdog's input even if Python is killed. PR_SET_PDEATHSIG is unsuitable, because it
        # also fires when the thread that started the server ends.
        watch = ["/bin/sh", "-c", f"read -r line; kill {server.pid} 2>/dev/null"]
        watchdog = held.enter_context(subprocess.Popen(watch, stdin=subprocess.PIPE, start_new_session=True))
        held.callback(watchdog.kill)
        output = []
        for line in server.stdout or ():
            output.append(line)
            if ready in line:
                break
        else:
            status = server.wait()
            log.seek(0)
            raise DwellError(f"`{shlex.join(command)}` exited with status {status}: {''.join(output)}{log.read()}")
        yield output


@contextmanager
def run_command(arguments: Sequence[str], settings: Mapping[str, str]) -> Iterator[Future[None]]:
    """Runs a `dwell` command in the background, and kills it if it is still running when the block ends.

    The future completes when the command exits. If the command fails, it has a `DwellError` with the error output.
    """
    with (
        subprocess.Popen(
            [_binary(), *arguments],
            env=_child_environment(settings),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as command,
        ThreadPoolExecutor(1) as thread,
    ):

        def finish() -> None:
            _, errors = command.communicate()
            if command.returncode:
                raise DwellError(
                    f"`dwell {shlex.join(arguments)}` exited with status {command.returncode}: {errors.strip()}"
                )

        try:
            yield thread.submit(finish)
        finally:
            command.kill()


def exported(output: Sequence[str]) -> dict[str, str]:
    """Returns the variables in the `export` line of a server's output."""
    return dict(word.split("=", 1) for line in output if line.startswith("export ") for word in shlex.split(line)[1:])


@contextmanager
def environment(settings: Mapping[str, str]) -> Iterator[None]:
    """Replaces the client's `DWELL_*` settings inside the block, because they may be meant for the developer's cluster."""
    before = _replace_settings(settings)
    try:
        yield
    finally:
        _replace_settings(before)


def _replace_settings(settings: Mapping[str, str]) -> dict[str, str]:
    before = {name: os.environ.pop(name) for name in list(os.environ) if _is_setting(name)}
    os.environ.update(settings)
    return before


def _is_setting(name: str) -> bool:
    # The application under test may read `DWELL_OUTBOX_*` to find its database.
    return name.startswith("DWELL_") and name != "DWELL_BINARY" and not name.startswith("DWELL_OUTBOX_")


def _child_environment(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment of a `dwell` process, in which `settings` are the only `DWELL_*` variables."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("DWELL_")}
    return {**inherited, **settings}


def _binary() -> str:
    named = os.environ.get("DWELL_BINARY")
    # The `dwell-server` wheel installs the binary among the scripts, which are on the PATH only in an activated environment.
    search_path = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    if found := shutil.which(named or "dwell", path=search_path):
        return found
    if named:
        raise DwellError(f"DWELL_BINARY must name the `dwell` binary, but {named!r} is not an executable file")
    raise DwellError(
        "cannot find the `dwell` binary; install the dwell-server wheel, add it to the PATH, or set DWELL_BINARY"
    )


def _stop(server: subprocess.Popen[str]) -> None:
    server.terminate()
    try:
        server.communicate(timeout=_STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        server.kill()
