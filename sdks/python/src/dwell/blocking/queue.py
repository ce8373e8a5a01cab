"""One queue: what goes in, what comes out, and what stands in it."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from typing_extensions import Unpack

from dwell import aio
from dwell.blocking.consumer import Consumer
from dwell.blocking.loop import LOOP, blocking, blocking_chain, blocking_iterator, documented_as
from dwell.blocking.message import Message
from dwell.blocking.publishing import publish
from dwell.outcomes import Published, published
from dwell.outgoing import Body, MessageOptions, outgoing, parts
from dwell.times import Duration


class Queue:
    """A queue by its name, whether it exists or not. Made by `Client.queue`.

    Calls are repeated through a failover for the client's `timeout`, and done once. Those that change something may raise
    `OutcomeUnknown`, if the time is over and no answer came; all may raise `Unavailable`, with nothing done.
    """

    def __init__(self, behind: aio.Queue) -> None:
        self._behind = behind
        self.name = behind.name

    def __repr__(self) -> str:
        return f"<Queue {self.name}>"

    declare = blocking_chain(aio.Queue.declare)
    update = blocking(aio.Queue.update)
    delete = blocking(aio.Queue.delete)
    describe = blocking(aio.Queue.describe)

    @documented_as(aio.Queue.publish)
    def publish(self, body: Body, **options: Unpack[MessageOptions]) -> Published:
        """Stores a message, once. See `dwell.aio.Queue.publish`."""
        return published(publish(self._behind._session, outgoing("", self.name, body, **options)))

    def publish_all(self, bodies: Iterable[Body], **options: Unpack[MessageOptions]) -> list[Published]:
        """Stores a message for each body, up to a thousand at a time, in their order. After an error the earlier thousands are
        stored, and some of the last one may be: `Client.transaction` is all or nothing."""
        # Here, not in the loop's thread: where the bodies come from may take its time, or be another queue.
        stored = (LOOP.run(self._behind.publish_all(part, **options)) for part in parts(bodies))
        return list(chain.from_iterable(stored))

    call = blocking(aio.Queue.call)

    def consume(self, *, prefetch: int = 100, session_timeout: Duration = 0) -> Consumer:
        """Takes messages as they come, up to `prefetch` (1 to 10000) at a time; what was not begun costs no attempt.

        If this program dies, others get what it held after `session_timeout` (100 ms to 24 h; 0: 30 s).
        """

        async def consume() -> aio.Consumer:
            return self._behind.consume(prefetch=prefetch, session_timeout=session_timeout)

        return Consumer(LOOP.run(consume()))

    def receive(self, *, wait: Duration = 0) -> Message | None:
        """Takes one message; None if none is ready for so long (up to 60 s). It comes back after the queue's `lease_timeout`
        unless it is settled by then. For a program that goes on, `consume` is the better way. Errors: `NotFound`."""
        message = LOOP.run(self._behind.receive(wait=wait))
        return Message(message) if message else None

    recall = blocking(aio.Queue.recall)
    reschedule = blocking(aio.Queue.reschedule)
    expire = blocking(aio.Queue.expire)
    recall_matching = blocking(aio.Queue.recall_matching)
    reschedule_matching = blocking(aio.Queue.reschedule_matching)
    expire_matching = blocking(aio.Queue.expire_matching)
    redrive = blocking(aio.Queue.redrive)
    browse = blocking_iterator(aio.Queue.browse)
    get = blocking(aio.Queue.get)
    forecast = blocking(aio.Queue.forecast)
