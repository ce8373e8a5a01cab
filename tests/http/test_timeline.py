"""The timeline and forecasts."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest


@pytest.mark.parametrize("span", ["5m", "5h", "5d", "130d"])
def test_each_bucket_matches_browsing_its_range(api, queue, span):
    start = datetime.now(UTC) + timedelta(days=500)
    query = {"queue": queue, "from": start.isoformat(), "span": span, "time_zone": "Asia/Kathmandu"}
    empty = api.get("/timeline", **query)["buckets"]
    edges = [datetime.fromisoformat(time) for time in [empty[0]["start"], *(it["end"] for it in empty)]]
    # The numbers differ on the two sides of each edge, so that rounding in either direction changes a count.
    times = [time for n, edge in enumerate(edges) for time in [edge - timedelta(milliseconds=1)] * n + [edge] * 2 * n]
    api.publish_all(queue, [{"due_at": time.isoformat()} for time in times])

    timeline = api.get("/timeline", **query)
    for count, (low, high) in zip((it["messages"] for it in timeline["buckets"]), pairwise(edges), strict=True):
        browsed = api.items(f"/queues/{queue}/messages", due_from=low.isoformat(), due_before=high.isoformat())
        assert count == len(browsed) == sum(low <= time < high for time in times)
        bucket = query | {"from": low.isoformat(), "span": f"{(high - low).total_seconds():.0f}s"}
        assert api.get("/timeline", **bucket)["queues"] == [{"name": queue, "messages": count}]
    assert timeline["counts"]["scheduled"] == len(times)


def test_messages_and_firings_are_counted_separately(api, queue):
    api.publish_all(queue, [{"delay": delay} for delay in ["30m", "5h", "3d"]])
    api.put(f"/schedules/{queue}", {"every": "2h", "firings_max": 4, "message": {"queue": queue}})
    timeline = api.get("/timeline", queue=queue)
    assert [sum(it[key] for it in timeline["buckets"]) for key in ("messages", "firings")] == [2, 4]
    due = api.get(f"/queues/{queue}/forecast", within=["1h", "7d"])["due"]
    assert [(it["within"], it["messages"], it["firings"]) for it in due] == [("1h", 1, 0), ("7d", 3, 4)]
    api.post(f"/schedules/{queue}/pause")
    assert not any(it["firings"] for it in api.get("/timeline", queue=queue)["buckets"])
