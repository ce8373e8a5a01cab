"""Management of the helper process, which is started on first use and restarted if it dies."""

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
        """Returns a socket for a new gRPC channel. After an `OSError`, the next call starts a new helper process."""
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
        """Closes the control socket. The helper process exits once all processes sharing the socket have closed it."""
        if self._control:
            self._control.close()
        self._control = None

    def reset_after_fork(self) -> None:
        """Detaches from the parent's helper process after a fork, so that the child starts its own helper."""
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
            # Block termination signals in the helper process, because the client still needs the helper during a
            # graceful shutdown.
            setsigmask=[signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT],
        )
    threading.Thread(target=_reap, args=(process,), name="dwell helper", daemon=True).start()
    return ours


def _reap(process: int) -> None:
    with contextlib.suppress(ChildProcessError):
        os.waitpid(process, 0)


HELPER = _Helper()
after_fork(HELPER.reset_after_fork)
atexit.register(HELPER.leave)
