"""Health checks for a consume stream. gRPC's keepalive detects a dead connection; see `channels`."""

import asyncio
import time
from typing import Any

from dwell.v1.messages_pb2 import ConsumeResponse

_TICK_S = 1.0
_RESPONSE_TIMEOUT_S = 10.0
"""How long a stream may lack responses although its connection works, for example behind an HTTP/2 proxy."""
_STABLE_S = 120.0
"""A stream that lasts this long ends a series of reconnects."""
_WARN_AT = 3
"""The length of a series at the first warning. One failover can break two streams."""


class Watchdog:
    """Cancels a stream that stops responding, and notices if this process stalls for more than `stall_max_s`."""

    def __init__(self, call: Any, stall_max_s: float) -> None:
        self.timed_out = False
        self._stall_max_s = stall_max_s
        self._stalled = False
        self._ticked_at = time.monotonic()
        # Counting ticks instead of elapsed time keeps a stalled process from looking like a dead server.
        self._silent_s = 0.0
        self._is_downloading = False
        self._task = asyncio.create_task(self._run(call))

    @property
    def stalled(self) -> bool:
        """True once the process has stalled. A gap between responses does not show this, as the link may be slow."""
        return self._stalled or time.monotonic() - self._ticked_at > self._stall_max_s

    def on_response(self, response: ConsumeResponse) -> None:
        """Restarts the timeout, or suspends it if the server announces a large response."""
        self._silent_s = 0.0
        self._is_downloading = response.HasField("heartbeat") and response.heartbeat.precedes_large_response

    def stop(self) -> None:
        """Stops watching."""
        self._task.cancel()

    async def _run(self, call: Any) -> None:
        while self._is_downloading or self._silent_s <= _RESPONSE_TIMEOUT_S:
            await asyncio.sleep(_TICK_S)
            self._stalled, self._ticked_at = self.stalled, time.monotonic()
            self._silent_s += _TICK_S
        self.timed_out = True
        call.cancel()


class Reconnects:
    """Detects a consumer that keeps losing its stream. Each outage may be too short for a warning of its own."""

    def __init__(self) -> None:
        self.count = 0
        self._warn_at = _WARN_AT
        self._last_at = time.monotonic()

    def record(self) -> bool:
        """Records a broken stream, and returns whether a warning is due, which is whenever the series has doubled."""
        previous_at, self._last_at = self._last_at, time.monotonic()
        if self._last_at - previous_at >= _STABLE_S:
            self.count, self._warn_at = 0, _WARN_AT
        self.count += 1
        if self.count < self._warn_at:
            return False
        self._warn_at *= 2
        return True
