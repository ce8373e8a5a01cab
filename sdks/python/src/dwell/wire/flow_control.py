"""Flow control for a consumer stream: pausing and on-demand delivery."""

import time

from dwell.v1.messages_pb2 import ConsumeRequest, Demand, SetCredit
from dwell.wire.demand_window import DemandWindow

_ROUND_TRIP_MIN_S, _ROUND_TRIP_MAX_S = 0.1, 2.0


class FlowControl:
    """The client's view of the deliveries that the server may send. It performs no I/O.

    In on-demand mode, the server sends one message per unit of demand. Demand cannot be withdrawn, so a consumer whose
    callers have all timed out is paused instead. Otherwise, it would spend the queue's rate limit on messages that it
    has to return.
    """

    def __init__(self, credit: int) -> None:
        self.on_demand = False
        self.window = DemandWindow()
        self._credit = credit
        self._outstanding = 0
        self._idle = False
        self.paused = False
        self._round_trip_s = _ROUND_TRIP_MIN_S

    @property
    def wait_min_s(self) -> float:
        """The time that a caller must wait for a ready message to arrive. A shorter poll might never receive one."""
        must_request = self.on_demand and (self._idle or not self._outstanding)
        return self._round_trip_s if must_request else 0.0

    def on_attach(self, round_trip_s: float) -> None:
        """Resets the state for a new stream, on which attaching took `round_trip_s`."""
        self.window = DemandWindow(round_trip_s)
        self.paused = False

    def set_mode(self, on_demand: bool) -> None:
        """Records the mode that the server reported. The server resets the demand whenever it reports the mode."""
        self.on_demand, self._outstanding, self._idle = on_demand, 0, False

    def on_deliveries(self, count: int, *, awaited: bool) -> None:
        """Consumes demand. If the caller gave up before the deliveries arrived, the next caller waits longer."""
        if self.on_demand:
            self._outstanding = max(self._outstanding - count, 0)
            self.window.on_deliveries(count, time.monotonic())
            factor = 0.9 if awaited else 2
            self._round_trip_s = min(max(self._round_trip_s * factor, _ROUND_TRIP_MIN_S), _ROUND_TRIP_MAX_S)

    def on_idle(self) -> None:
        """Records that no caller is waiting, which pauses the consumer if it has outstanding demand."""
        self._idle = self._idle or self._outstanding > 0

    def requests(self, wanted: int, *, stopping: bool) -> list[ConsumeRequest]:
        """Returns the requests that make the server send up to `wanted` more messages, and records them as sent."""
        requests = []
        self._idle = self._idle and wanted <= 0
        if (pause := stopping or self._idle) != self.paused:
            self.paused = pause
            requests.append(ConsumeRequest(credit=SetCredit(credit=1 if stopping else self._credit, pause=pause)))
        wanted = min(wanted, self._credit, self.window.size)
        if self.on_demand and not pause and (count := wanted - self._outstanding) > 0:
            self._outstanding += count
            requests.append(ConsumeRequest(demand=Demand(count=count)))
        return requests
