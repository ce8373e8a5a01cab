"""The client side of request/reply."""

import asyncio
import contextlib
import uuid
from typing import Any

from dwell.errors import NoReply, OutcomeUnknown
from dwell.outcomes import published
from dwell.v1 import message_pb2, messages_pb2, queues_pb2
from dwell.v1.methods import DECLARE_QUEUE
from dwell.wire.cluster import Cluster, Idempotency
from dwell.wire.publisher import Publisher
from dwell.wire.settlement import ACK
from dwell.wire.subscription import ConsumerOptions, Subscription

_PREFETCH = 1000
_ABANDONED_MS = 60 * 60 * 1000
"""The reply queue's idle TTL, which ensures cleanup even if the process dies before it attaches a consumer."""


class ReplyQueue:
    """An auto-delete queue that receives all replies for a client. It is declared on the first request."""

    def __init__(self, cluster: Cluster, publisher: Publisher) -> None:
        self._cluster = cluster
        self._publisher = publisher
        self._waiting: dict[str, asyncio.Future[message_pb2.Delivery]] = {}
        self._reader: asyncio.Task[None] | None = None
        self._opened: asyncio.Future[str] | None = None

    async def call(self, request: messages_pb2.PublishMessage, timeout_s: float) -> message_pb2.Delivery:
        """Publishes a request and returns the reply. Raises `NoReply` on timeout. Publish errors are propagated."""
        request_id = uuid.uuid4().hex
        reply: asyncio.Future[message_pb2.Delivery] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = reply
        try:
            request.message.reply_to = await self._open()
            request.message.correlation_id = request_id
            published(await self._publisher.publish(request))
            return await asyncio.wait_for(reply, timeout_s)
        except TimeoutError:
            raise NoReply(f"no reply from queue {request.routing_key} within {timeout_s:g} s") from None
        finally:
            del self._waiting[request_id]

    async def _open(self) -> str:
        if self._reader is None or self._reader.done():
            self._opened = asyncio.get_running_loop().create_future()
            self._reader = asyncio.create_task(self._read(self._opened))
        assert self._opened is not None
        return await asyncio.shield(self._opened)

    async def _read(self, opened: asyncio.Future[str]) -> None:
        try:
            queue = f"replies-{uuid.uuid4().hex}"
            settings = queues_pb2.QueueSettings(auto_delete=True, idle_ttl_ms=_ABANDONED_MS, idle_discards=True)
            request = queues_pb2.DeclareQueueRequest(queue=queue, settings=settings)
            await self._cluster.call(DECLARE_QUEUE, request, Idempotency.IDEMPOTENT_CREATE)
            subscription = Subscription(
                self._cluster, queue, ConsumerOptions(_PREFETCH, always_prefetch=True), lambda _: None
            )
            try:
                await subscription.attached()
                opened.set_result(queue)
                while leased := await subscription.next():
                    subscription.settle_nowait(leased.lease, ACK)
                    reply = self._waiting.get(leased.delivery.message.correlation_id)
                    # The caller may have timed out or been cancelled.
                    if reply and not reply.done():
                        reply.set_result(leased.delivery)
            finally:
                # Nobody else needs the replies that may stay leased.
                with contextlib.suppress(OutcomeUnknown):
                    await subscription.close()
        except Exception as error:
            if not opened.done():
                opened.set_exception(error)
        except asyncio.CancelledError:
            closed = OutcomeUnknown("the client was closed before a reply arrived")
            futures: list[asyncio.Future[Any]] = [opened, *self._waiting.values()]
            for future in futures:
                if not future.done():
                    future.set_exception(closed)
                    # Retrieve the exception, so that asyncio does not warn if the future is never awaited.
                    future.exception()
            raise

    async def close(self) -> None:
        """Stops consuming replies and fails all pending requests."""
        if self._reader:
            self._reader.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._reader
