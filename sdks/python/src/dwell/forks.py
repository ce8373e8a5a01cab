"""Fork support. A child process inherits a client's state but not its threads."""

import os
from collections.abc import Callable


def after_fork(callback: Callable[[], None]) -> None:
    """Registers `callback` to run in each child process, on platforms that support forking."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=callback)


def leak(*inherited: object) -> None:
    """Prevents objects inherited from the parent process from being finalized, even at exit.

    Finalizing them would cancel the parent's calls or wait for threads that do not exist in the child.
    """
    import ctypes  # Imported lazily because most programs never fork.

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))
