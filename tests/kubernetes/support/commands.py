"""Subprocesses and polling."""

import os
import shlex
import subprocess
import time
from pathlib import Path

SUITE = Path(__file__).resolve().parents[1]
ROOT = SUITE.parents[1]
TOOLS = Path(os.environ.get("TOOLS_DIR") or Path.home() / ".cache/dwell")


class CommandFailed(Exception):
    """A command exited with a nonzero status. `output` holds its stdout and stderr."""

    def __init__(self, command, output):
        super().__init__(f"{shlex.join(command)}\n{output}")
        self.output = output


def run(*command, stdin="", timeout=240, cwd=None, with_stderr=False):
    """Returns the stdout of a command, or raises `CommandFailed`. `timeout` is in seconds."""
    command = [str(word) for word in command]
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout, cwd=cwd)
    if result.returncode:
        raise CommandFailed(command, result.stdout + result.stderr)
    return result.stdout + result.stderr if with_stderr else result.stdout


def failure(function, *arguments, **options):
    """Asserts that a call raises `CommandFailed`, and returns the command's output."""
    try:
        output = function(*arguments, **options)
    except CommandFailed as error:
        return error.output
    raise AssertionError(f"{function.__name__}{arguments} succeeded, but should have failed: {output}")


def wait_for(description, condition, timeout=120):
    """Polls `condition` and returns its first truthy result. Failed commands and assertions are retried."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            if last := condition():
                return last
        except (CommandFailed, AssertionError) as error:
            last = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {timeout} s for {description}; last result: {last}")
        time.sleep(0.5)
