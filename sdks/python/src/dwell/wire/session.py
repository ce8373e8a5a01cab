"""What all that belongs to one client shares."""

from __future__ import annotations

import asyncio
import threading
import weakref

from dwell.forks import after_fork, leave_alone
from dwell.options import Options
from dwell.wire.cluster import Cluster
from dwell.wire.feed import Feed
from dwell.wire.producers import Producers
from dwell.wire.publisher import Publisher
from dwell.wire.replies import Replies
from dwell.wire.settler import CallSettler


class Session:
    """The cluster, and what is under way there."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._begin()
        _SESSIONS.add(self)

    def forked(self) -> None:
        """The new process has connections, numbers and replies of its own. Consumers stay with the parent."""
        leave_alone(*vars(self).values())
        for feed in self._feeds:
            feed.forked()
        self._begin()

    def _begin(self) -> None:
        self.cluster = Cluster(self._options)
        self.producers = Producers()
        self.alone = threading.Lock()
        """Held by the one thread that publishes without the loop, under the numbers of `producers_alone`."""
        self.producers_alone = Producers()
        self.publisher = Publisher(self.cluster, self.producers)
        self.replies = Replies(self.cluster, self.publisher)
        self._settling: set[asyncio.Future[None]] = set()
        self._feeds: set[Feed] = set()

    def feed(self, queue: str, prefetch: int, session_timeout_ms: int) -> Feed:
        """The stream behind a consumer."""
        feed = Feed(self.cluster, queue, prefetch, session_timeout_ms, self._feeds.discard)
        self._feeds.add(feed)
        return feed

    def settler(self, queue: str) -> CallSettler:
        """Settles messages of a queue that no stream brought."""
        return CallSettler(self.cluster, queue, self._settling)

    async def close(self) -> None:
        """Finishes the settlements that are under way, gives back what consumers hold, and ends all else."""
        await self.replies.close()
        await asyncio.gather(*(feed.close() for feed in self._feeds))
        if self._settling:
            await asyncio.wait(self._settling)
        await self.cluster.close()


_SESSIONS: weakref.WeakSet[Session] = weakref.WeakSet()


def _forked() -> None:
    for session in _SESSIONS:
        if session.cluster.closed:
            leave_alone(session)
        else:
            session.forked()


after_fork(_forked)
