"""Transactions, which acknowledge and publish messages atomically."""

import time
from collections import defaultdict
from types import TracebackType
from typing import Literal, Self, Unpack

from dwell.aio.message import Message
from dwell.bodies import Body
from dwell.errors import FailedPrecondition
from dwell.outcomes import Published, published
from dwell.outgoing import MessageOptions, Named, name_of, outgoing
from dwell.selection import require_namespace
from dwell.tracing import trace
from dwell.v1 import message_pb2, messages_pb2
from dwell.v1.methods import TRANSACT
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class Transaction:
    """A set of operations that commits atomically when its `async with` block exits, unless the block raises.

    The commit raises `FailedPrecondition` if a lease was lost or a message is unroutable, `NotFound` if a destination
    does not exist, and `ResourceExhausted` if a queue is full. In these cases, the transaction has no effect. The
    commit raises `OutcomeUnknown` if no response arrives.

    A transaction can be used only once. Calling `ack` or `publish` outside its block raises `FailedPrecondition`.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._state: Literal["new", "open", "ended"] = "new"
        self._acknowledged: list[Message] = []
        self._messages: list[messages_pb2.PublishMessage] = []
        self.published: list[Published] = []
        """The stored messages, in the order of the `publish` calls. Available after the commit."""

    def ack(self, message: Message) -> None:
        """Acknowledges `message` on commit. A transaction can acknowledge up to 10000 messages across 100 queues."""
        self._require_open()
        require_namespace(self._session.cluster.namespace, message.handle)
        self._acknowledged.append(message)

    def publish(
        self, to: str | Named, body: Body, *, exchange: str | Named = "", **options: Unpack[MessageOptions]
    ) -> None:
        """Adds a message to be published when the transaction commits.

        `to` is the queue, or the routing key if `exchange` is set. The limit is 1000 messages per transaction.
        """
        self._require_open()
        message = outgoing(name_of(exchange), name_of(to), body, **options)
        message.mandatory = True
        trace(message.message.headers)
        self._messages.append(message)

    def _require_open(self) -> None:
        if self._state != "open":
            state = "has not begun" if self._state == "new" else "has ended"
            raise FailedPrecondition(f"the transaction {state}; call `ack` and `publish` inside its `with` block")

    def _begin(self) -> None:
        if self._state != "new":
            raise FailedPrecondition("a transaction can be used only once; call `client.transaction()` again")
        self._state = "open"

    async def __aenter__(self) -> Self:
        self._begin()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._state = "ended"
        if error is None and (self._acknowledged or self._messages):
            await self._commit()

    async def _commit(self) -> None:
        leases: dict[str, list[message_pb2.Lease]] = defaultdict(list)
        for message in self._acknowledged:
            leases[message.queue].append(message.lease)
        acks = [messages_pb2.QueueLeases(queue=queue, leases=of_queue) for queue, of_queue in leases.items()]

        cluster = self._session.cluster
        deadline = time.monotonic() + cluster.timeout_s
        if self._messages:
            await self._session.fence.wait(deadline)

        async def call(producer: messages_pb2.ProducerSequence) -> messages_pb2.TransactResponse:
            request = messages_pb2.TransactRequest(acks=acks, messages=self._messages, producer=producer)
            # Fail instead of retrying if a queue is full, because the queue may stay full for a long time.
            return (await cluster.call(TRANSACT, request, Idempotency.IDEMPOTENT_CREATE, deadline=deadline)).response

        response = await self._session.producers.number(call)
        for message in self._acknowledged:
            message.mark_settled()
        self.published = list(map(published, response.results))
