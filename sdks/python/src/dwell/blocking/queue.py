"""Operations on queues: publishing, consuming, and managing stored messages."""

from collections.abc import Iterable
from itertools import chain
from typing import Unpack

from dwell import aio
from dwell.blocking.consumer import Consumer
from dwell.blocking.direct_publish import publish
from dwell.blocking.loop import LOOP, blocking, blocking_chain, blocking_iterator, documented_as
from dwell.blocking.message import Message
from dwell.bodies import Body
from dwell.outcomes import Published, published
from dwell.outgoing import MessageOptions, chunks, outgoing
from dwell.times import Duration


class Queue:
    """A handle to a queue, which may not exist yet. Created by `Client.queue`.

    Calls are retried across failovers for up to the client's `timeout` and take effect at most once. Any call can raise
    `Unavailable`, which means that it had no effect. A write that times out without a response raises `OutcomeUnknown`.
    """

    def __init__(self, inner: aio.Queue) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<Queue {self.name}>"

    @property
    def push_secret(self) -> str | None:
        """The signing secret that the server generated, if any. See `dwell.aio.Queue.push_secret`."""
        return self._inner.push_secret

    declare = blocking_chain(aio.Queue.declare)
    update = blocking(aio.Queue.update)
    delete = blocking(aio.Queue.delete)
    describe = blocking(aio.Queue.describe)

    @documented_as(aio.Queue.publish)
    def publish(self, body: Body, **options: Unpack[MessageOptions]) -> Published:
        """Publishes a message. See `dwell.aio.Queue.publish`."""
        message = outgoing("", self.name, body, **options)
        return published(publish(self._inner._session, message))

    def publish_all(self, bodies: Iterable[Body], **options: Unpack[MessageOptions]) -> list[Published]:
        """Publishes one message per body, in order, in batches of up to 1000.

        After an error, earlier batches remain stored and the last batch may be partly stored. Use `Client.transaction`
        to publish atomically.
        """
        # Iterate on the calling thread, because `bodies` may block or read from another queue.
        stored = (LOOP.run(self._inner.publish_all(part, **options)) for part in chunks(bodies))
        return list(chain.from_iterable(stored))

    call = blocking(aio.Queue.call)

    def consume(self, *, prefetch: int = 100, session_timeout: Duration = 0, always_prefetch: bool = False) -> Consumer:
        """Starts a consumer that holds up to `prefetch` (1 to 10000) messages at a time.

        Prefetching a message does not count as a delivery attempt. If this process dies, its messages are redelivered
        after `session_timeout` (100 ms to 24 hours; 0 means 30 seconds).

        While the queue has a `work_timeout`, a rate limit or a concurrency limit, it delivers on demand: the consumer
        fetches a message only when a caller is waiting for one. `always_prefetch` disables this for higher throughput,
        but those limits then apply when a message is prefetched, not when processing starts.
        """

        async def consume() -> aio.Consumer:
            return self._inner.consume(
                prefetch=prefetch, session_timeout=session_timeout, always_prefetch=always_prefetch
            )

        return Consumer(LOOP.run(consume()))

    def receive(self, *, wait: Duration = 0) -> Message | None:
        """Returns one message, or None if none is ready within `wait` (at most 60 seconds).

        The message is redelivered unless it is settled within the queue's `lease_timeout`. Long-running programs should
        use `consume` instead.

        Raises `NotFound` if the queue does not exist.
        """
        message = LOOP.run(self._inner.receive(wait=wait))
        return Message(message) if message else None

    recall = blocking(aio.Queue.recall)
    reschedule = blocking(aio.Queue.reschedule)
    retry = blocking(aio.Queue.retry)
    expire = blocking(aio.Queue.expire)
    recall_matching = blocking(aio.Queue.recall_matching)
    reschedule_matching = blocking(aio.Queue.reschedule_matching)
    expire_matching = blocking(aio.Queue.expire_matching)
    retry_matching = blocking(aio.Queue.retry_matching)
    move_matching = blocking(aio.Queue.move_matching)
    browse = blocking_iterator(aio.Queue.browse)
    get = blocking(aio.Queue.get)
    history = blocking(aio.Queue.history)
    job_history = blocking(aio.Queue.job_history)
    search = blocking(aio.Queue.search)
    error_groups = blocking(aio.Queue.error_groups)
    forecast = blocking(aio.Queue.forecast)
