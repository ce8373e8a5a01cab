"""State shared by a client and the queue, exchange, schedule and user objects that it creates."""

import asyncio
import threading
import weakref

from dwell.forks import after_fork, leak
from dwell.options import Options
from dwell.wire.cluster import Cluster
from dwell.wire.fence import PublishFence
from dwell.wire.mutator import Mutator
from dwell.wire.producers import ProducerPool
from dwell.wire.publisher import Publisher
from dwell.wire.replies import ReplyQueue
from dwell.wire.settler import UnarySettler
from dwell.wire.subscription import ConsumerOptions, Subscription


class Session:
    """A client's connections and in-flight operations."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self._begin()
        _SESSIONS.add(self)

    def reset_after_fork(self) -> None:
        """Gives a forked child process its own connections, producers and reply queue. Consumers stay in the parent."""
        leak(*vars(self).values())
        for subscription in self._subscriptions:
            subscription.reset_after_fork()
        self._begin()

    def _begin(self) -> None:
        self.cluster = Cluster(self.options)
        self.producers = ProducerPool()
        self.direct_publish_lock = threading.Lock()
        """The lock that guards `direct_producers`. A thread holds it while publishing outside the event loop."""
        self.direct_producers = ProducerPool()
        self.fence = PublishFence(self.cluster)
        self.publisher = Publisher(self.cluster, self.producers, self.fence)
        self.mutator = Mutator(self.cluster, self.producers, self.fence)
        self.replies = ReplyQueue(self.cluster, self.publisher)
        self._settling: set[asyncio.Future[None]] = set()
        self._subscriptions: set[Subscription] = set()

    def subscription(self, queue: str, options: ConsumerOptions) -> Subscription:
        """Opens the stream for a new consumer."""
        subscription = Subscription(self.cluster, queue, options, self._subscriptions.discard)
        self._subscriptions.add(subscription)
        return subscription

    def settler(self, queue: str) -> UnarySettler:
        """Returns an object that sends acks, nacks and rejects for messages obtained with `receive`."""
        return UnarySettler(self.cluster, queue, self._settling)

    async def close(self) -> None:
        """Waits for pending acks, nacks and rejects, requeues the consumers' messages, and closes all connections."""
        await self.replies.close()
        closing = [subscription.close() for subscription in self._subscriptions]
        errors = await asyncio.gather(*closing, return_exceptions=True)
        if self._settling:
            await asyncio.wait(self._settling)
        await self.cluster.close()
        for error in errors:
            if error:
                raise error


_SESSIONS: weakref.WeakSet[Session] = weakref.WeakSet()


def _reset_after_fork() -> None:
    for session in _SESSIONS:
        if session.cluster.closed:
            leak(session)
        else:
            session.reset_after_fork()


after_fork(_reset_after_fork)
