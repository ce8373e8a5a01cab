"""The helper of this process: started when it is first needed, and again if it has died."""

from __future__ import annotations

import atexit
import contextlib
import os
import signal
import socket
import sys
import threading

from dwell.forks import after_fork

_PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; from dwell.relay.helper import main; main()"


class _Helper:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._control: socket.socket | None = None

    def connect(self) -> socket.socket:
        """A line for one channel. Errors: `OSError`; the next call starts another helper then."""
        with self._lock:
            self._control = self._control or _start()
            ours, theirs = socket.socketpair()
            with theirs:
                try:
                    socket.send_fds(self._control, [b"."], [theirs.fileno()])
                except OSError:
                    ours.close()
                    self.leave()
                    raise
            return ours

    def leave(self) -> None:
        """It ends when all have left it."""
        if self._control:
            self._control.close()
        self._control = None

    def forked(self) -> None:
        """The new process gets one of its own."""
        self._lock = threading.Lock()
        self.leave()


def _start() -> socket.socket:
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.setblocking(True)
        process = os.posix_spawn(
            sys.executable,
            [sys.executable, "-c", _PROGRAM, *sys.path],
            os.environ,
            file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)],
            # A program that is told to end still needs it, to finish its work.
            setsigmask=[signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT],
        )
    threading.Thread(target=_reap, args=(process,), name="dwell helper", daemon=True).start()
    return ours


def _reap(process: int) -> None:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(process, 0)


HELPER = _Helper()
after_fork(HELPER.forked)
atexit.register(HELPER.leave)
