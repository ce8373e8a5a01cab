import asyncio
import copy
from contextlib import suppress
from typing import Any

import grpc
import pytest

import dwell
import dwell.aio
from dwell.v1 import errors_pb2, inventory_pb2
from dwell.v1.methods import MUTATE_BATCH, PUBLISH, RECALL, TRANSACT
from dwell.wire.cluster import Cluster
from dwell.wire.failures import Failure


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


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_publish_waits_for_the_attempt_that_carries_a_cancelled_call(
    queue: dwell.Queue, sent: list[tuple[str, Any]], monkeypatch: pytest.MonkeyPatch, in_transaction: bool
) -> None:
    attempt = Cluster._attempt
    held, released = asyncio.Event(), asyncio.Event()

    async def hold(cluster: Cluster, method: Any, request: Any, *more: Any) -> Any:
        if method.path == MUTATE_BATCH.path:
            request = copy.deepcopy(request)
            held.set()
            await released.wait()
        return await attempt(cluster, method, request, *more)

    async def publish(client: dwell.aio.Client) -> None:
        if in_transaction:
            async with client.transaction() as transaction:
                transaction.publish(client.queue(queue.name), b"", id="b", delay="1h")
        else:
            await client.queue(queue.name).publish(b"", id="b", delay="1h")

    async def run() -> None:
        async with dwell.aio.connect() as client:
            recalls = [asyncio.create_task(client.queue(queue.name).recall(id=name)) for name in "abc"]
            await held.wait()
            recalls[1].cancel()
            await asyncio.wait(recalls[:2])

            sent.clear()
            publishing = asyncio.create_task(publish(client))
            # Without the fence, the publish is sent during this round trip.
            await client.queue(queue.name).describe()
            assert not {PUBLISH.path, TRANSACT.path} & {path for path, _ in sent}

            released.set()
            await asyncio.gather(publishing, recalls[2])
            assert (await client.queue(queue.name).recall(id="b")).outcome == "done"

    monkeypatch.setattr(Cluster, "_attempt", hold)
    asyncio.run(run())


def test_the_outcome_is_unknown_if_a_batch_reaches_a_resource_limit(
    queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: Any) -> Any:
        # Yield, so that the second call finds the first in flight.
        await asyncio.sleep(0)
        raise Failure("overloaded", sent=False, hint_s=5, exhausted=dwell.ResourceExhausted("overloaded"))

    async def run() -> None:
        async with dwell.aio.connect(timeout="1s") as client:
            monkeypatch.setattr(Cluster, "_attempt", refuse)
            recalls = [client.queue(queue.name).recall(id=name) for name in "ab"]
            alone, batched = await asyncio.gather(*recalls, return_exceptions=True)
            assert isinstance(alone, dwell.ResourceExhausted)
            assert isinstance(batched, dwell.OutcomeUnknown)

    asyncio.run(run())


@pytest.mark.parametrize("method", [RECALL, MUTATE_BATCH], ids=["alone", "batched"])
def test_a_cancelled_call_does_not_remove_a_later_publish_however_late_it_arrives(
    queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch, method: Any
) -> None:
    attempt = Cluster._attempt
    delayed: list[Any] = []
    sent, cancelled, released = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def delay(cluster: Cluster, called: Any, request: Any, *more: Any) -> Any:
        if called is method and not delayed:
            delayed.extend([cluster, called, copy.deepcopy(request), *more])
            sent.set()
            await cancelled.wait()
            raise Failure("the connection broke", sent=True)
        if called is MUTATE_BATCH:
            await released.wait()
        return await attempt(cluster, called, request, *more)

    async def run() -> None:
        async with dwell.aio.connect() as client:
            orders = client.queue(queue.name)
            recalls = [asyncio.create_task(orders.recall(id=name)) for name in ("b" if method is RECALL else "ab")]
            await sent.wait()
            recalls[-1].cancel()
            await asyncio.wait(recalls)
            cancelled.set()

            publishing = asyncio.create_task(orders.publish(b"", id="b", delay="1h"))
            # Without the fence, the publish succeeds meanwhile.
            finished, _ = await asyncio.wait([publishing], timeout=0.2)
            assert not finished
            released.set()
            await publishing

            with suppress(dwell.FailedPrecondition):
                await attempt(*delayed)
            assert (await orders.recall(id="b")).outcome == "done"

    monkeypatch.setattr(Cluster, "_attempt", delay)
    asyncio.run(run())


def test_the_outcome_is_unknown_if_a_retry_is_denied(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    attempted: set[str] = set()

    async def deny(_: Cluster, method: Any, *more: Any) -> Any:
        if method.path not in attempted:
            attempted.add(method.path)
            raise Failure("the connection broke", sent=True)
        if method is RECALL:
            raise dwell.Unauthenticated("revoked")
        denied = errors_pb2.Failure(code=grpc.StatusCode.PERMISSION_DENIED.value[0])
        return inventory_pb2.MutateBatchResponse(results=[inventory_pb2.BatchedResult(refused=denied)])

    async def run() -> None:
        async with dwell.aio.connect() as client:
            monkeypatch.setattr(Cluster, "_attempt", deny)
            recalls = [client.queue(queue.name).recall(id=name) for name in "ab"]
            errors = await asyncio.gather(*recalls, return_exceptions=True)
            assert [type(error) for error in errors] == [dwell.OutcomeUnknown] * 2

    asyncio.run(run())
