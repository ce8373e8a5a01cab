"""The fast path for publishing when no other publish is in flight.

The request is sent from the calling thread, because going through the event loop thread would double the cost.
"""

import time

import grpc

from dwell.blocking.loop import LOOP
from dwell.tracing import trace
from dwell.v1.messages_pb2 import PublishMessage, PublishRequest, PublishResult
from dwell.v1.methods import PUBLISH
from dwell.wire.cluster import Idempotency, attempt_timeout_s
from dwell.wire.connections import Connection
from dwell.wire.session import Session


def publish(session: Session, message: PublishMessage) -> PublishResult:
    """Publishes from the calling thread if no other publish is in flight. Otherwise, uses the batching `Publisher`."""
    # Only the event loop knows whether a recall has been cancelled, in which case the publish must wait for it.
    # A mutation enters the fence before the mutator becomes idle, so read the fence last.
    is_idle = session.publisher.is_idle and session.mutator.is_idle and not session.fence.is_blocking
    connection = session.cluster.connections.get_nowait() if is_idle and not LOOP.is_current_thread else None
    if connection and connection.prepare_blocking() and session.direct_publish_lock.acquire(blocking=False):
        try:
            return _publish_direct(session, connection, message)
        finally:
            session.direct_publish_lock.release()
    return LOOP.run(_publish_batched(session, message))


async def _publish_batched(session: Session, message: PublishMessage) -> PublishResult:
    return await session.publisher.publish(message)


def _publish_direct(session: Session, connection: Connection, message: PublishMessage) -> PublishResult:
    cluster = session.cluster
    deadline = time.monotonic() + cluster.timeout_s
    trace(message.message.headers)
    with session.direct_producers.next() as producer:
        request = PublishRequest(messages=[message], producer=producer)
        attempt_s = attempt_timeout_s(PUBLISH, request, cluster.timeout_s)
        try:
            response, metadata = connection.publish_blocking(request, attempt_s)
        except grpc.RpcError as error:
            first = connection, error
        else:
            cluster.observe(metadata)
            return response.results[0]
        # Retry on the event loop thread. Reusing the producer sequence number lets the server detect a duplicate.
        return LOOP.run(
            cluster.call(PUBLISH, request, Idempotency.IDEMPOTENT, deadline=deadline, first=first)
        ).response.results[0]
