"""Tests against scripted nodes for unreachable addresses, address reuse and rolling upgrades."""

import asyncio
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

import dwell
from dwell.v1.messages_pb2 import PUBLISH_OUTCOME_STORED, PublishRequest, PublishResponse, PublishResult
from dwell.v1.methods import PUBLISH
from dwell.wire.channels import open_channel


class FakeNode:
    """A node that serves only `Publish`, in a cluster that does not support `on_conflict` yet."""

    def __init__(self) -> None:
        self.cluster_id = "ours"
        self.loses_next_response = False
        self.refusal = grpc.StatusCode.FAILED_PRECONDITION, "UPGRADE_REQUIRED"
        self.stored: list[bytes] = []
        self.peers: list[str] = []
        publish = grpc.unary_unary_rpc_method_handler(
            self._publish, PublishRequest.FromString, PublishResponse.SerializeToString
        )
        service = grpc.method_handlers_generic_handler("dwell.v1.Messages", {"Publish": publish})
        # The SDK must initialize grpcio first, because later tests in this process depend on its fork settings.
        open_channel("unused:1", None, blocking=True).close()
        self.server = grpc.server(ThreadPoolExecutor(1), [service], options=[("grpc.so_reuseport", 0)])
        self.leader = self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def _publish(self, request: PublishRequest, context: grpc.ServicerContext) -> PublishResponse:
        self.peers.append(context.peer())
        if dict(context.invocation_metadata()).get("dwell-cluster", self.cluster_id) != self.cluster_id:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the call is addressed to another cluster")
        if self.loses_next_response:
            self.loses_next_response = False
            context.abort(grpc.StatusCode.UNAVAILABLE, "the leader changed during the call")
        if any(message.HasField("on_conflict") for message in request.messages):
            code, reason = self.refusal
            status = Status()
            status.details.add().Pack(ErrorInfo(domain="dwell", reason=reason))
            context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
            context.abort(code, "")
        self.stored += [message.message.body for message in request.messages]
        context.send_initial_metadata((("dwell-leader", self.leader), ("dwell-cluster", self.cluster_id)))
        result = PublishResult(outcome=PUBLISH_OUTCOME_STORED)
        result.handle.sequence = 1
        return PublishResponse(results=[result] * len(request.messages))


@pytest.fixture
def leader() -> Iterator[FakeNode]:
    node = FakeNode()
    yield node
    node.server.stop(None).wait()


@pytest.fixture
def follower(leader: FakeNode) -> Iterator[FakeNode]:
    node = FakeNode()
    node.leader = leader.address
    yield node
    node.server.stop(None).wait()


@pytest.mark.parametrize("replacement", ["", "theirs"])
def test_discovered_node_that_left_the_cluster_is_avoided(
    leader: FakeNode, follower: FakeNode, replacement: str
) -> None:
    with dwell.connect(follower.address) as client:
        queue = client.queue("q")
        while not leader.stored:
            queue.publish(b"before")
        leader.cluster_id = replacement
        queue.publish(b"after")
    assert (follower.stored[-1], leader.stored) == (b"after", [b"before"])


@pytest.fixture
def black_hole(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Provides an address that never responds. Timeouts are disabled, so a client that waits for it fails the test."""
    monkeypatch.setattr("dwell.wire.channels._CHANNEL_OPTIONS", [("grpc.min_reconnect_backoff_ms", 3_600_000)])
    monkeypatch.setattr("dwell.wire.connections._PROBE_TIMEOUT_S", 3600)
    monkeypatch.setattr("dwell.wire.cluster._SMALL_ATTEMPT_S", 3600)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def test_calls_do_not_wait_for_an_unreachable_leader(follower: FakeNode, black_hole: str) -> None:
    follower.leader = black_hole
    with dwell.connect(follower.address) as client:
        for number in range(6):
            follower.loses_next_response = number == 3
            client.queue("q").publish(b"")
    assert len(follower.stored) == 6


def test_consumer_attaches_although_the_leader_is_unreachable(
    queue: dwell.Queue, black_hole: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def consume() -> None:
        async with dwell.aio.connect() as client:
            directory = client.session.cluster.directory
            directory.update_leader(black_hole)
            monkeypatch.setattr(directory, "update_leader", lambda _: None)
            async with client.queue(queue.name).consume() as consumer:
                assert await consumer.next()

    queue.publish(b"")
    asyncio.run(consume())


def test_unreachable_seed_does_not_block_the_others(leader: FakeNode, black_hole: str) -> None:
    with dwell.connect(black_hole, leader.address) as client:
        client._inner.session.cluster.directory._next = 0
        client.queue("q").publish(b"1")
    assert leader.stored == [b"1"]


def test_failed_connection_is_replaced_while_its_calls_continue(leader: FakeNode) -> None:
    async def publish() -> None:
        async with dwell.aio.connect(leader.address) as client:
            pool = client.session.cluster.connections
            with pool.using(old := await pool.get()):
                leader.loses_next_response = True
                await client.queue("q").publish(b"")
                await old.call(PUBLISH, PublishRequest(), 3600)
            await asyncio.wait(pool._closing)
            assert not old.is_connected

    asyncio.run(publish())
    assert leader.peers[0] != leader.peers[1], "only a new TCP connection can reach another node behind a load balancer"


@pytest.mark.parametrize("relayed", [False, True])
def test_idle_connection_to_a_stopped_leader_is_not_used(
    leader: FakeNode, follower: FakeNode, relayed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stop_leader() -> None:
        async with dwell.aio.connect(follower.address) as client:
            while not leader.stored:
                await client.queue("q").publish(b"")
            leader.server.stop(None).wait()
            while (await client.session.cluster.connections.get()).address != follower.address:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    monkeypatch.setattr("dwell.wire.connections.can_open", lambda: not relayed)
    asyncio.run(stop_leader())


async def publish_batch(node: FakeNode) -> list[object]:
    async with dwell.aio.connect(node.address) as client:
        queue = client.queue("q")
        calls = [queue.publish(b"1"), queue.publish(b"2", id="a", on_conflict="replace"), queue.publish(b"3")]
        return list(await asyncio.gather(*calls, return_exceptions=True))


def test_message_that_needs_an_upgrade_fails_alone(leader: FakeNode) -> None:
    results = asyncio.run(publish_batch(leader))
    assert [isinstance(result, Exception) for result in results] == [False, True, False]
    assert isinstance(results[1], dwell.FailedPrecondition)
    assert leader.stored == [b"1", b"3"]


@pytest.mark.parametrize(
    "refusal",
    [
        (grpc.StatusCode.FAILED_PRECONDITION, "UPGRADE_REQUIRED"),
        (grpc.StatusCode.INVALID_ARGUMENT, "UNKNOWN_FIELD"),
        (grpc.StatusCode.PERMISSION_DENIED, "PERMISSION_DENIED"),
    ],
)
def test_batch_that_an_earlier_attempt_may_have_stored_has_an_unknown_outcome(
    leader: FakeNode, refusal: tuple[grpc.StatusCode, str]
) -> None:
    leader.refusal = refusal
    leader.loses_next_response = True
    assert all(isinstance(result, dwell.OutcomeUnknown) for result in asyncio.run(publish_batch(leader)))
    assert not leader.stored
