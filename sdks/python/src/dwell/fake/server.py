"""The fake as tests have it."""

from __future__ import annotations

import itertools
import os
from datetime import datetime, timezone
from types import TracebackType

import pytest
from typing_extensions import Self

from dwell.fake.channel import Channel, Shared
from dwell.times import Duration, epoch_milliseconds, from_epoch_milliseconds, milliseconds
from dwell.wire.connections import CHANNELS

_ports = itertools.count(100_000)
"""Beyond those that there are."""


class FakeServer:
    """Queues in the memory of this process, for as long as its `with` block lasts, and no server program.

    Within the block the variable `DWELL_SERVER` leads to it: `dwell.connect()` and `dwell.aio.connect()` find it. The client is
    the real one. Time stands still until `advance`; it begins `now`, or at the time that it is.

    It has no users, and no limits but `messages_max` and `bytes_max`. Its streams never break, and a consumer that ends holds
    nothing. It does not know redriving, the settings `aging`, `work_timeout` and `single_active_consumer`, an `overflow` that
    lets the head go, nor `L`, `W` and `#` in cron expressions: these raise errors that say so. It accepts `idle_ttl` and
    `jitter`, and does nothing about them, and it warns of nothing. Every namespace is there, and all are the same one.
    """

    def __init__(self, *, now: datetime | None = None) -> None:
        now_ms = epoch_milliseconds(now or datetime.now(timezone.utc))
        self._shared = Shared(f"localhost:{next(_ports)}", now_ms)
        self._variables = pytest.MonkeyPatch()

    def __enter__(self) -> Self:
        CHANNELS[self._shared.address] = lambda: Channel(self._shared)
        for name in [name for name in os.environ if name.startswith("DWELL_") and name != "DWELL_BINARY"]:
            self._variables.delenv(name)
        self._variables.setenv("DWELL_SERVER", self._shared.address)
        return self

    @property
    def now(self) -> datetime:
        """The time that it is there, in UTC."""
        return from_epoch_milliseconds(self._shared.do(lambda broker: broker.now_ms))

    def advance(self, by: Duration) -> None:
        """Lets time pass: all that is due by then happens in its order, each at its time, before this returns. Programs that
        consume find the clock at its end."""
        by_ms = milliseconds(by)
        self._shared.do(lambda broker: broker.advance(by_ms))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._variables.undo()
        del CHANNELS[self._shared.address]
