import asyncio
from typing import Any

import pytest

import dwell
import dwell.aio
from dwell.v1.methods import MUTATE_BATCH, RECALL
from dwell.wire.cluster import Cluster


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, Any]]:
    """Records the path and the request of each call."""
    calls: list[tuple[str, Any]] = []
    call = Cluster.call

    async def record(cluster: Cluster, method: Any, request: Any, *more: Any, **options: Any) -> Any:
        calls.append((method.path, request))
        return await call(cluster, method, request, *more, **options)

    monkeypatch.setattr(Cluster, "call", record)
    return calls


def test_concurrent_calls_share_requests_and_keep_their_results(
    queue: dwell.Queue, sent: list[tuple[str, Any]]
) -> None:
    async def run() -> None:
        async with dwell.aio.connect() as client:
            orders = client.queue(queue.name)
            ids = [str(number) for number in range(300)]
            await asyncio.gather(*(orders.publish(b"", id=name, delay="1h") for name in ["later", *ids]))
            # The second round reuses the producers of the first.
            for expected in ["done", "recalled"]:
                sent.clear()
                first, missing, invalid, later, *others = await asyncio.gather(
                    orders.recall(id="other"),
                    client.queue("missing").recall(id="0"),
                    orders.recall(id="x" * 256),
                    orders.reschedule(id="later", delay="2h"),
                    *(orders.recall(id=name) for name in ids),
                    return_exceptions=True,
                )
                assert isinstance(missing, dwell.NotFound)
                assert isinstance(invalid, dwell.InvalidArgument)
                outcomes = [getattr(result, "outcome", result) for result in [first, later, *others]]
                assert outcomes == ["unknown", "done"] + [expected] * len(ids)
                assert [path for path, _ in sent] == [RECALL.path, MUTATE_BATCH.path, MUTATE_BATCH.path]

    asyncio.run(run())


def test_a_cancelled_call_is_withdrawn_from_the_retries_of_its_batch(
    queue: dwell.Queue, sent: list[tuple[str, Any]]
) -> None:
    async def run() -> None:
        async with dwell.aio.connect() as client:
            recalls = [asyncio.create_task(client.queue(queue.name).recall(id=name)) for name in "abc"]
            for _ in iter(lambda: sent[-1][0] if sent else "", MUTATE_BATCH.path):
                await asyncio.sleep(0)
            recalls[1].cancel()
            await asyncio.wait(recalls)
            assert [mutation.recall.HasField("target") for mutation in sent[-1][1].mutations] == [False, True]
            assert recalls[2].result().outcome == "unknown"

    asyncio.run(run())
