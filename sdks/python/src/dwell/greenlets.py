"""gevent and eventlet turn threads into greenlets. grpcio needs real ones: its first call would stop the whole program."""

from __future__ import annotations

import sys

_PATCHERS = {"gevent.monkey": ("is_module_patched", "threading"), "eventlet.patcher": ("is_monkey_patched", "thread")}


def refuse_greenlets() -> None:
    """Errors: `RuntimeError`. It is no `DwellError`, after which programs try again."""
    for module, (is_patched, threads) in _PATCHERS.items():
        if module in sys.modules and getattr(sys.modules[module], is_patched)(threads):
            raise RuntimeError(
                f"Dwell's client does not work where {module.partition('.')[0]} has patched threads: use real ones "
                "(Celery: --pool threads; gunicorn: --worker-class gthread), or an AMQP client at Dwell's AMQP port"
            )
