"""A fork copies all that a client has, but not its threads."""

from __future__ import annotations

import os
from collections.abc import Callable


def after_fork(begin_anew: Callable[[], None]) -> None:
    """Has it called in each new process, on systems that fork."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=begin_anew)


def leave_alone(*inherited: object) -> None:
    """Keeps what is the parent's from being cleaned up, even at exit: that would end its calls, or wait for its threads."""
    import ctypes  # Most programs never need it.

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))
