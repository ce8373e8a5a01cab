"""Detection of gevent and eventlet.

These libraries replace threads with greenlets, which makes the process hang on its first grpcio call.
"""

import sys

_PATCHERS = {"gevent.monkey": ("is_module_patched", "threading"), "eventlet.patcher": ("is_monkey_patched", "thread")}


def reject_greenlets() -> None:
    """Raises `RuntimeError` if threads are monkey-patched.

    The error is deliberately not a `DwellError`, because applications often catch that type and retry.
    """
    for module, (is_patched, threads) in _PATCHERS.items():
        if module in sys.modules and getattr(sys.modules[module], is_patched)(threads):
            raise RuntimeError(
                f"the Dwell client cannot run because {module.partition('.')[0]} has patched threads; use native "
                "threads (Celery: --pool threads; gunicorn: --worker-class gthread), or connect with an AMQP client"
            )
