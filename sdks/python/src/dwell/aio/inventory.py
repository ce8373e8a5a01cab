"""Searches and bulk operations, which cover one queue or all queues."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, Unpack

from dwell.calendar_timing import CalendarTiming
from dwell.error_groups import ErrorGroups, error_groups_from_proto
from dwell.errors import InvalidArgument, Unavailable
from dwell.outcomes import Progress, progress
from dwell.outgoing import require_integer
from dwell.received import StoredMessage
from dwell.search import SearchResult, search_result
from dwell.selection import Filter, State, message_filter, new_time
from dwell.times import Duration
from dwell.v1 import inventory_pb2, methods
from dwell.wire.session import Session


class Inventory:
    """The methods that cover one queue on a `Queue`, and all queues that the user may access on a `Client`."""

    def __init__(self, session: Session, queue: str | None) -> None:
        self._session = session
        self._queue = queue

    async def search(
        self,
        *,
        limit: int = 100,
        on_progress: Callable[[SearchResult], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> SearchResult:
        """Counts the messages that match the conditions, and returns the first `limit` (at most 1000) of them.

        `on_progress` receives the result so far about ten times per second. The search restarts after a failover.

        Raises `NotFound` if the queue does not exist.
        """
        require_integer("limit", limit)
        request = inventory_pb2.SearchMessagesRequest(
            queue=self._scanned_queue(), filter=message_filter(**conditions), limit=limit
        )
        found: list[StoredMessage] = []
        result = None
        async for step in self._session.cluster.read(methods.SEARCH_MESSAGES, request, on_restart=found.clear):
            found.extend(StoredMessage(it, has_body=len(it.message.body) == it.body_bytes) for it in step.messages)
            so_far = search_result(step, found)
            if on_progress:
                on_progress(so_far)
            if step.done:
                result = so_far
        if result is None:
            raise Unavailable("the search was interrupted and can be repeated")
        return result

    async def error_groups(self, *, state: State | None = None, retrying: bool = False) -> ErrorGroups:
        """Groups dead letters, failed messages and retries by their last error, ignoring numbers and IDs.

        The server reads every message, unless `state` or `retrying` selects fewer (see `Filter`).

        Raises `NotFound` if the queue does not exist.
        """
        states = message_filter(state=state).states
        request = inventory_pb2.ListErrorGroupsRequest(queue=self._scanned_queue(), states=states, retrying=retrying)
        steps = self._session.cluster.read(methods.LIST_ERROR_GROUPS, request, on_restart=lambda: None)
        finished = [step async for step in steps if step.done]
        if not finished:
            raise Unavailable("the scan was interrupted and can be repeated")
        return error_groups_from_proto(finished[-1], self._session.cluster.namespace)

    def _scanned_queue(self) -> str:
        # In a scan, the server takes an empty name to mean all queues.
        if self._queue == "":
            raise InvalidArgument("the queue name must not be empty")
        return self._queue or ""

    async def recall_matching(
        self,
        *,
        all: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        forget_history: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Progress:
        """Recalls all messages that match the conditions, or all messages if `all` is set.

        With `dry_run`, the messages are only counted. The operation runs in batches and calls `on_progress` after each
        batch. On a client, it covers all queues and does not accept `all`. Check `complete` in the result, because
        messages that cannot be changed are skipped. `forget_history` also deletes the history of the matching jobs.

        Raises `InvalidArgument` if no condition is given, `NotFound` if the queue does not exist, and `OutcomeUnknown`
        if the operation is interrupted. Completed batches are not rolled back, so call this method again to process the
        remaining messages.
        """
        return await self._mutate_matching(
            methods.RECALL_MATCHING, all, dry_run, revoke, on_progress, conditions, forget_history=forget_history
        )

    async def reschedule_matching(
        self,
        *,
        delay: Duration | None = None,
        due_at: datetime | None = None,
        calendar: str | CalendarTiming | None = None,
        all: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Progress:
        """Reschedules all messages that match the conditions. See `recall_matching`."""
        time = new_time(delay, due_at, calendar)
        return await self._mutate_matching(
            methods.RESCHEDULE_MATCHING, all, dry_run, revoke, on_progress, conditions, time=time
        )

    async def expire_matching(
        self,
        *,
        all: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Progress:
        """Immediately expires all messages that match the conditions. See `recall_matching`."""
        return await self._mutate_matching(methods.EXPIRE_MATCHING, all, dry_run, revoke, on_progress, conditions)

    async def retry_matching(
        self,
        *,
        all: bool = False,
        dry_run: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Progress:
        """Retries all failed jobs that match the conditions, as `Queue.retry` does. See `recall_matching`.

        Jobs that cannot be retried stay in place and are counted in the result.
        """
        return await self._mutate_matching(methods.RETRY_MATCHING, all, dry_run, False, on_progress, conditions)

    async def _mutate_matching(
        self,
        method: Any,
        all: bool,
        dry_run: bool,
        revoke: bool,
        on_progress: Callable[[Progress], object] | None,
        conditions: Filter,
        forget_history: bool = False,
        **more: Any,
    ) -> Progress:
        selection = inventory_pb2.Selection(
            queue=self._queue,
            all_queues=self._queue is None,
            filter=message_filter(**conditions),
            all=all,
            revoke=revoke,
            dry_run=dry_run,
            forget_history=forget_history,
        )
        request = method.request(selection=selection, **more)
        last = Progress()
        async for step in self._session.cluster.read(method, request):
            last = progress(step)
            if on_progress:
                on_progress(last)
        return last
