"""Consume, work, publish: all of it, or nothing."""

from __future__ import annotations

from collections import defaultdict
from types import TracebackType

from typing_extensions import Self, Unpack

from dwell.aio.message import Message
from dwell.outcomes import Published, published
from dwell.outgoing import Body, MessageOptions, Named, name_of, outgoing
from dwell.selection import require_namespace
from dwell.traces import trace
from dwell.v1 import message_pb2, messages_pb2
from dwell.wire.cluster import Effect
from dwell.wire.methods import TRANSACT
from dwell.wire.session import Session


class Transaction:
    """What is said in its `async with` block is done at the end of it, in one step, unless the block raises.

    Errors at the end, with nothing done: `FailedPrecondition` if a message is not held any more, or no queue wants one;
    `NotFound`; `ResourceExhausted` if a queue is full. `OutcomeUnknown`, if no answer came.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._acknowledged: list[Message] = []
        self._messages: list[messages_pb2.PublishMessage] = []
        self.published: list[Published] = []
        """Afterwards: what was stored, in the order of `publish`."""

    def ack(self, message: Message) -> None:
        """To be acknowledged: up to 10000 messages of 100 queues."""
        require_namespace(self._session.cluster.namespace, message.handle)
        self._acknowledged.append(message)

    def publish(
        self, to: str | Named, body: Body, *, exchange: str | Named = "", **options: Unpack[MessageOptions]
    ) -> None:
        """To be stored: up to 1000 messages. `to` is the queue, or with an exchange the key."""
        message = outgoing(name_of(exchange), name_of(to), body, mandatory=True, **options)
        trace(message.message.headers)
        self._messages.append(message)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None and (self._acknowledged or self._messages):
            await self._commit()

    async def _commit(self) -> None:
        leases: dict[str, list[message_pb2.Lease]] = defaultdict(list)
        for message in self._acknowledged:
            leases[message.queue].append(message.lease)
        acks = [messages_pb2.QueueLeases(queue=queue, leases=of_queue) for queue, of_queue in leases.items()]

        async def call(producer: messages_pb2.ProducerSequence) -> messages_pb2.TransactResponse:
            request = messages_pb2.TransactRequest(acks=acks, messages=self._messages, producer=producer)
            # A queue that has no room may have none for long.
            return (await self._session.cluster.call(TRANSACT, request, Effect.LIMITED)).response

        response = await self._session.producers.number(call)
        for message in self._acknowledged:
            message.settled_elsewhere()
        self.published = [published(result) for result in response.results]
