"""Helpers for the tests of the HTTP API."""

import time
import uuid

import pytest

pytest.register_assert_rewrite("support.api", "support.node")

# The limit for every wait, in seconds. Only a failing test reaches it.
TIMEOUT = 60


def eventually(condition):
    """Polls `condition` until it returns a true value, and returns that value."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, f"the condition was not met within {TIMEOUT} s"
        time.sleep(0.05)
    return result


def unique(prefix):
    """Returns a name that no other test uses, so that tests can share a node."""
    return f"{prefix}-{uuid.uuid4().hex[:12]}"
