import asyncio
import copy
import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest
from google.rpc import code_pb2

import dwell
import dwell.aio
from dwell.v1 import errors_pb2, inventory_pb2
from dwell.v1.methods import MUTATE_BATCH, PUBLISH, RECALL
from dwell.wire.cluster import Cluster, RetryBackoff
from dwell.wire.failures import Failure
from dwell.wire.pool import ConnectionPool

ATTEMPT = Cluster._attempt


@contextmanager
def outage(spared: Any = None) -> Iterator[list[tuple[Any, ...]]]:
    """Makes calls time out after one unanswered attempt, except to the method `spared`. Yields those attempts."""
    delayed: list[tuple[Any, ...]] = []

    async def delay(cluster: Cluster, method: Any, request: Any, *more: Any) -> Any:
        if method == spared:
            return await ATTEMPT(cluster, method, request, *more)
        delayed.append((cluster, method, copy.deepcopy(request), *more))
        # Yield, so that other calls find this one in flight.
        await asyncio.sleep(0)
        raise Failure("no answer", sent=True)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Cluster, "_attempt", delay)
        patch.setattr(RetryBackoff, "next_s", lambda *_: math.inf)
        yield delayed


@pytest.mark.parametrize(("is_batched", "in_transaction"), [(False, False), (True, False), (True, True)])
def test_calls_that_timed_out_do_not_remove_a_later_publish(
    queue: dwell.Queue, is_batched: bool, in_transaction: bool
) -> None:
    async def run() -> None:
        async with dwell.aio.connect() as client:
            orders = client.queue(queue.name)
            await orders.describe()
            with outage(spared=RECALL if is_batched else None) as delayed:
                # Many recalls form a call of its own, a full batch and a small one.
                recalls = [orders.recall(id="a") for _ in range(260 if is_batched else 1)]
                results = await asyncio.gather(*recalls, return_exceptions=True)
            assert isinstance(results[-1], dwell.OutcomeUnknown)

            if in_transaction:
                async with client.transaction() as transaction:
                    transaction.publish(orders, b"", id="a", delay="1h")
            else:
                await orders.publish(b"", id="a", delay="1h")
            for arguments in delayed:
                with suppress(dwell.FailedPrecondition):
                    await ATTEMPT(*arguments)
            assert (await orders.recall(id="a")).outcome == "done"

    asyncio.run(run())


def test_a_publish_is_not_sent_until_a_withdrawal_is_answered(queue: dwell.Queue) -> None:
    with dwell.connect() as client:
        orders = client.queue(queue.name)
        # This prepares the path that publishes from the calling thread.
        orders.publish(b"")
        orders.publish(b"")
        with outage() as delayed:
            with pytest.raises(dwell.OutcomeUnknown):
                orders.recall(id="a")
            for _ in range(2):
                with pytest.raises(dwell.Unavailable):
                    orders.publish(b"")
        assert [method for _, method, *_ in delayed] == [RECALL, MUTATE_BATCH, MUTATE_BATCH]
        orders.publish(b"")


def test_a_withdrawal_that_is_not_permitted_is_repeated(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    methods: list[Any] = []

    async def deny_once(cluster: Cluster, method: Any, request: Any, *more: Any) -> Any:
        methods.append(method)
        if len(methods) > 1:
            return await ATTEMPT(cluster, method, request, *more)
        denied = errors_pb2.Failure(code=code_pb2.PERMISSION_DENIED)
        return inventory_pb2.MutateBatchResponse(results=[inventory_pb2.BatchedResult(refused=denied)])

    async def run() -> None:
        async with dwell.aio.connect() as client:
            orders = client.queue(queue.name)
            await orders.describe()
            with outage(), pytest.raises(dwell.OutcomeUnknown):
                await orders.recall(id="a")

            monkeypatch.setattr(Cluster, "_attempt", deny_once)
            with pytest.raises(dwell.PermissionDenied):
                await orders.publish(b"")
            # Publishes to different queues share the withdrawal.
            await asyncio.gather(orders.publish(b""), client.queue("missing").publish(b""), return_exceptions=True)
            assert methods == [MUTATE_BATCH, MUTATE_BATCH, PUBLISH, PUBLISH]

    asyncio.run(run())


def test_a_mutation_is_not_sent_until_an_earlier_one_is_withdrawn(queue: dwell.Queue) -> None:
    with dwell.connect() as client:
        orders = client.queue(queue.name)
        orders.describe()
        with outage():
            for error in [dwell.OutcomeUnknown, dwell.Unavailable]:
                with pytest.raises(error):
                    orders.recall(id="a")
        assert orders.recall(id="a").outcome == "unknown"


def test_a_call_that_was_never_sent_is_not_withdrawn(queue: dwell.Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    connecting = asyncio.Event()

    async def hang(_: ConnectionPool) -> None:
        connecting.set()
        await asyncio.Event().wait()

    async def run() -> None:
        async with dwell.aio.connect() as client:
            monkeypatch.setattr(ConnectionPool, "get", hang)
            recall = asyncio.create_task(client.queue(queue.name).recall(id="a"))
            await connecting.wait()
            recall.cancel()
            await asyncio.wait([recall])
            assert not client._session.fence.is_blocking

    asyncio.run(run())
