"""The limit on a consumer's outstanding demand."""

import math

_MARGIN_S = 0.03


class DemandWindow:
    """The number of messages to request ahead. All times are `time.monotonic` values.

    The server keeps delivering to a paused process while it has demand, and those messages would all start at once,
    above the queue's rate limit. The window therefore covers only what arrives in two round trips plus a margin. If
    that is too little, it grows exponentially.
    """

    def __init__(self, round_trip_s: float = 0.0) -> None:
        self._round_trip_s = round_trip_s
        # The number of deliveries, decayed exponentially over `_span_s`.
        self._recent = 0.0
        self._delivered_at = 0.0
        # The ID and send time of the request that is being timed.
        self._probe: tuple[int, float] | None = None

    @property
    def size(self) -> int:
        """The highest demand to keep outstanding. It is rounded up, except for the remains of old deliveries."""
        return max(math.ceil(self._recent - 0.1), 1)

    @property
    def _span_s(self) -> float:
        return 2 * self._round_trip_s + _MARGIN_S

    def on_deliveries(self, count: int, now: float) -> None:
        """Updates the delivery rate."""
        self._recent = self._recent * math.exp((self._delivered_at - now) / self._span_s) + count
        self._delivered_at = now

    def on_settling(self, request_id: int, now: float) -> None:
        """Starts timing a settlement, which takes a replicated write just as demand does."""
        self._probe = self._probe or (request_id, now)

    def on_settled(self, request_id: int, now: float) -> None:
        """Updates the round-trip time. The sample is capped, because it may include a pause."""
        if self._probe and self._probe[0] == request_id:
            self._round_trip_s = (self._round_trip_s + min(now - self._probe[1], self._span_s)) / 2
            self._probe = None
