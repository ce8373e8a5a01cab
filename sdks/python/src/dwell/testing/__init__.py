"""Real Dwell servers for tests: `TestServer` has a manual clock, and `DevServer` is a cluster that runs in real time.

Both run the binary in `DWELL_BINARY`, the one from the `dwell-server` wheel, or `dwell` from the PATH. They start empty
and clean up on exit. With pytest, add `pytest_plugins = ["dwell.testing"]` to the top-level `conftest.py` and use the
`dwell_test_server` or `dwell_server` fixture.
"""

from dwell.testing.dev_server import DevServer
from dwell.testing.manual_clock import TestServer

__all__ = ["DevServer", "TestServer"]

# Only pytest imports the fixtures, so this package works without it.
pytest_plugins = ["dwell.testing.fixtures"]
