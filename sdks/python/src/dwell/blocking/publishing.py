"""A thread that publishes alone makes the call itself: the way through the loop's thread would double what it costs."""

from __future__ import annotations

import time

import grpc

from dwell.blocking.loop import LOOP
from dwell.traces import trace
from dwell.v1.messages_pb2 import PublishMessage, PublishRequest, PublishResult
from dwell.wire.cluster import ATTEMPT_S, Effect
from dwell.wire.connections import Connection
from dwell.wire.methods import PUBLISH
from dwell.wire.session import Session


def publish(session: Session, message: PublishMessage) -> PublishResult:
    """As `Publisher.publish`, where the messages of many threads travel together."""
    connection = session.cluster.connection_now() if session.publisher.is_idle and not LOOP.is_here else None
    if connection and connection.serves_threads and session.alone.acquire(blocking=False):
        try:
            return _alone(session, connection, message)
        finally:
            session.alone.release()
    return LOOP.run(_with_others(session, message))


async def _with_others(session: Session, message: PublishMessage) -> PublishResult:
    return await session.publisher.publish(message)


def _alone(session: Session, connection: Connection, message: PublishMessage) -> PublishResult:
    cluster = session.cluster
    deadline = time.monotonic() + cluster.timeout_s
    trace(message.message.headers)
    with session.producers_alone.next() as producer:
        request = PublishRequest(messages=[message], producer=producer)
        try:
            response, metadata = connection.publish_here(request, min(ATTEMPT_S, cluster.timeout_s))
        except grpc.RpcError as error:
            first = connection, error
        else:
            cluster.observe(metadata)
            return response.results[0]
        # From here on it is a call like any other, under the same number.
        return LOOP.run(cluster.call(PUBLISH, request, Effect.SAME, deadline=deadline, first=first)).response.results[0]
