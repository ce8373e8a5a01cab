"""`FakeServer`, the public interface of the in-memory test broker."""

from __future__ import annotations

import itertools
import os
from datetime import datetime, timezone
from types import TracebackType

import pytest
from typing_extensions import Self

from dwell.fake.channel import Channel, SharedBroker
from dwell.times import UNLIMITED, Duration, epoch_milliseconds, from_epoch_milliseconds, milliseconds
from dwell.wire.connections import CHANNELS

_ports = itertools.count(100_000)
"""Port numbers above the valid range, so that a fake address never collides with a real one."""


class FakeServer:
    """An in-memory broker for tests, used as a context manager. It needs no server binary.

    Inside the `with` block, `DWELL_SERVER` points to the fake server, so `dwell.connect()` and `dwell.aio.connect()`
    return real clients that are connected to it. The server's clock starts at `now` (default: the current time) and
    moves only when you call `advance`.

    Differences from a real server:

    - There are no users, policies or warnings. The only server-side limits are `messages_max` and `bytes_max`.
    - Streams never disconnect, and a consumer's messages are requeued as soon as the consumer stops.
    - These features raise an error: redrive, `aging`, `work_timeout`, `single_active_consumer`, any `overflow` other
      than "reject", and `L`, `W` and `#` in cron expressions.
    - `idle_ttl` and `jitter` are accepted but ignored.
    - Every namespace exists, and all namespaces share the same state.
    """

    def __init__(self, *, now: datetime | None = None) -> None:
        now_ms = epoch_milliseconds(now or datetime.now(timezone.utc), "now")
        self._shared = SharedBroker(f"localhost:{next(_ports)}", now_ms)
        self._variables = pytest.MonkeyPatch()

    def __enter__(self) -> Self:
        CHANNELS[self._shared.address] = lambda: Channel(self._shared)
        for name in [name for name in os.environ if name.startswith("DWELL_") and name != "DWELL_BINARY"]:
            self._variables.delenv(name)
        self._variables.setenv("DWELL_SERVER", self._shared.address)
        return self

    @property
    def now(self) -> datetime:
        """The current time on the fake server's clock, in UTC."""
        return from_epoch_milliseconds(self._shared.do(lambda broker: broker.now_ms))

    def advance(self, by: Duration) -> None:
        """Advances the clock and processes all due events in order before returning.

        From a consumer's point of view, the clock jumps directly to the new time.
        """
        by_ms = milliseconds(by, "by", UNLIMITED)
        self._shared.do(lambda broker: broker.advance(by_ms))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._variables.undo()
        del CHANNELS[self._shared.address]
