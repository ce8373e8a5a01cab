"""Tests against scripted nodes for address reuse and rolling upgrades."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import dwell
from dwell.v1.messages_pb2 import PUBLISH_OUTCOME_STORED, PublishRequest, PublishResponse, PublishResult
from dwell.wire.channels import open_channel


class FakeNode:
    """A node that serves only `Publish`, in a cluster that does not support `on_conflict` yet."""

    def __init__(self) -> None:
        self.cluster_id = "ours"
        self.loses_next_response = False
        self.stored: list[bytes] = []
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
        if dict(context.invocation_metadata()).get("dwell-cluster", self.cluster_id) != self.cluster_id:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the call is addressed to another cluster")
        if self.loses_next_response:
            self.loses_next_response = False
            context.abort(grpc.StatusCode.UNAVAILABLE, "the leader changed during the call")
        if any(message.HasField("on_conflict") for message in request.messages):
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "node 3 supports format 14; upgrade it first")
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
        queue.publish(b"1")
        queue.publish(b"2")
        leader.cluster_id = replacement
        queue.publish(b"3")
    assert (follower.stored, leader.stored) == ([b"1", b"3"], [b"2"])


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


def test_batch_that_an_older_leader_may_have_stored_is_not_split(leader: FakeNode) -> None:
    leader.loses_next_response = True
    assert all(isinstance(result, dwell.OutcomeUnknown) for result in asyncio.run(publish_batch(leader)))
    assert not leader.stored
