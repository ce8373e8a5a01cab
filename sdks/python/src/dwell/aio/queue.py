"""Operations on queues: publishing, consuming, and managing stored messages."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self, Unpack

from dwell.aio.consumer import Consumer
from dwell.aio.inventory import Inventory
from dwell.aio.message import Message
from dwell.bodies import Body
from dwell.calendar_timing import CalendarTiming
from dwell.errors import DwellError, OutcomeUnknown
from dwell.history import History, JobHistory, history_from_proto, job_history_from_proto
from dwell.outcomes import Mutation, Progress, Published, mutation, published
from dwell.outgoing import MessageOptions, Named, chunks, name_of, outgoing, require_integer
from dwell.received import Received, StoredMessage
from dwell.selection import Filter, MessageRef, message_filter, new_time, target
from dwell.settings import QueueInfo, QueueSettings, log_warnings, queue_info, queue_settings
from dwell.times import Duration, milliseconds
from dwell.v1 import inventory_pb2, messages_pb2, methods, queues_pb2
from dwell.wire.cluster import Idempotency
from dwell.wire.leased import LeasedDelivery
from dwell.wire.session import Session
from dwell.wire.subscription import ConsumerOptions

_CANCEL_GRACE_S = 1.0
"""Grace period before a cancelled `receive` request is aborted, so that a message in transit can be requeued."""


@dataclass(frozen=True, slots=True)
class Forecast:
    """The number of messages that will become ready within a period."""

    due: int
    """The number of scheduled messages that will become ready within the forecast period."""
    firings: int
    """The number of additional messages that schedules will publish to the queue."""
    exact: bool
    """Whether the counts are exact. They are partly estimated if there are too many messages to count."""


class Queue(Inventory):
    """A handle to a queue, which may not exist yet. Created by `Client.queue`.

    Calls are retried across failovers for up to the client's `timeout` and take effect at most once. Any call can raise
    `Unavailable`, which means that it had no effect. A write that times out without a response raises `OutcomeUnknown`.
    """

    def __init__(self, session: Session, name: str) -> None:
        super().__init__(session, name)
        self.name = name
        self._push_secret = ""

    def __repr__(self) -> str:
        return f"<Queue {self.name}>"

    @property
    def push_secret(self) -> str | None:
        """The signing secret that the server generated for a `declare` or `update` on this handle, if any.

        Save it, because it is returned only once. To replace one that was lost, set `PushSettings.secret`.
        """
        return self._push_secret or None

    # Queue management

    async def declare(self, *, version: int = 0, **settings: Unpack[QueueSettings]) -> Self:
        """Creates the queue if it does not exist. See `QueueSettings` for the options.

        To change the settings, raise `version`. A higher version than the queue's applies the settings that differ from
        the previous declaration. A lower one changes nothing, so old and new releases of a service can run together.

        Raises `AlreadyExists` if the queue has the same version and different settings, and `FailedPrecondition` if an
        immutable setting differs.
        """
        fields, _ = queue_settings(settings)
        require_integer("version", version)
        request = queues_pb2.DeclareQueueRequest(queue=self.name, settings=fields, version=version)
        response = (
            await self._session.cluster.call(methods.DECLARE_QUEUE, request, Idempotency.IDEMPOTENT_CREATE)
        ).response
        self._push_secret = response.push_secret or self._push_secret
        log_warnings("queue", self.name, response.warnings)
        return self

    async def update(self, **settings: Unpack[QueueSettings]) -> None:
        """Updates the given settings. None resets a setting to its default.

        `push` is replaced as a whole. To keep a write-only header, give it an empty value.

        Raises `NotFound` if the queue does not exist, and `FailedPrecondition` if a setting is immutable.
        """
        fields, names = queue_settings(settings)
        request = queues_pb2.UpdateQueueRequest(queue=self.name, settings=fields, fields=names)
        response = (await self._session.cluster.call(methods.UPDATE_QUEUE, request, Idempotency.IDEMPOTENT)).response
        self._push_secret = response.push_secret or self._push_secret
        log_warnings("queue", self.name, response.warnings)

    async def delete(self, *, if_empty: bool = False, if_unused: bool = False) -> int:
        """Deletes the queue and returns the number of messages deleted.

        Raises `NotFound` if the queue does not exist. Raises `FailedPrecondition` if `if_empty` is set and the queue
        has messages, or if `if_unused` is set and the queue has consumers.
        """
        request = queues_pb2.DeleteQueueRequest(queue=self.name, if_empty=if_empty, if_unused=if_unused)
        return (
            await self._session.cluster.call(methods.DELETE_QUEUE, request, Idempotency.IDEMPOTENT_DELETE)
        ).response.messages

    async def describe(self) -> QueueInfo:
        """Returns the queue's settings and message counts. Raises `NotFound` if the queue does not exist."""
        request = queues_pb2.DescribeQueueRequest(queue=self.name)
        return queue_info(
            (await self._session.cluster.call(methods.DESCRIBE_QUEUE, request, Idempotency.READ_ONLY)).response.queue
        )

    # Publishing

    async def publish(self, body: Body, **options: Unpack[MessageOptions]) -> Published:
        """Publishes a message and waits until a majority of nodes have it on disk.

        `bytes` are sent unchanged, `str` as UTF-8, and anything else, such as a dataclass, as JSON. See `MessageOptions`
        for options such as `delay`, `due_at`, `ttl`, `priority` and `on_conflict`. Concurrent publishes are batched, and
        automatic retries never create duplicates.

        Raises `QueueFull` if the queue is full, `NotFound` if it does not exist, and `InvalidArgument` if the message
        is invalid.
        """
        message = outgoing("", self.name, body, **options)
        return published(await self._session.publisher.publish(message))

    async def publish_all(self, bodies: Iterable[Body], **options: Unpack[MessageOptions]) -> list[Published]:
        """Publishes one message per body, in order, in batches of up to 1000.

        After an error, earlier batches remain stored and the last batch may be partly stored. Use `Client.transaction`
        to publish atomically.
        """
        stored: list[Published] = []
        for some in chunks(bodies):
            messages = [outgoing("", self.name, body, **options) for body in some]
            stored += map(published, await self._session.publisher.publish_all(messages))
        return stored

    async def call(self, body: Body, *, timeout: Duration = 10, **options: Unpack[MessageOptions]) -> Received:
        """Publishes a request and returns the reply, which the consumer sends with `Message.reply`.

        The request expires if it is not consumed in time. Raises `NoReply` if no reply arrives within `timeout`. Can
        also raise the same errors as `publish`.
        """
        # If no `ttl` is given, `timeout` is also used as the message's TTL, which must be positive.
        timeout_ms = milliseconds(timeout, "timeout", positive="ttl" not in options)
        options.setdefault("ttl", timeout)
        request = outgoing("", self.name, body, **options)
        return Received(await self._session.replies.call(request, timeout_ms / 1000))

    # Consuming

    def consume(self, *, prefetch: int = 100, session_timeout: Duration = 0, always_prefetch: bool = False) -> Consumer:
        """Starts a consumer that holds up to `prefetch` (1 to 10000) messages at a time.

        Prefetching a message does not count as a delivery attempt. If this process dies, its messages are redelivered
        after `session_timeout` (100 ms to 24 hours; 0 means 30 seconds).

        While the queue has a `work_timeout`, a rate limit or a concurrency limit, it delivers on demand: the consumer
        fetches a message only when a caller is waiting for one. `always_prefetch` disables this for higher throughput,
        but those limits then apply when a message is prefetched, not when processing starts.
        """
        options = ConsumerOptions(prefetch, milliseconds(session_timeout, "session_timeout"), always_prefetch)
        return Consumer(self._session, self._session.subscription(self.name, options))

    async def receive(self, *, wait: Duration = 0) -> Message | None:
        """Returns one message, or None if none is ready within `wait` (at most 60 seconds).

        The message is redelivered unless it is settled within the queue's `lease_timeout`. Long-running programs should
        use `consume` instead.

        Raises `NotFound` if the queue does not exist.
        """
        wait_ms = milliseconds(wait, "wait")
        request = messages_pb2.ReceiveRequest(queue=self.name, messages_max=1, wait_ms=wait_ms)
        receiving = asyncio.create_task(
            self._session.cluster.call(methods.RECEIVE, request, Idempotency.IDEMPOTENT, extra_timeout_s=wait_ms / 1000)
        )

        def received() -> Message | None:
            for delivery in receiving.result().response.deliveries:
                return Message(self._session, LeasedDelivery(delivery), self._session.settler(self.name))
            return None

        def requeue(_: object) -> None:
            if not receiving.cancelled() and not receiving.exception() and (message := received()):
                message.auto_settle(asyncio.CancelledError())

        try:
            await asyncio.shield(receiving)
        except asyncio.CancelledError:
            # Requeue any message that is already in transit. Otherwise it would be unavailable until its lease expires.
            receiving.add_done_callback(requeue)
            asyncio.get_running_loop().call_later(_CANCEL_GRACE_S, receiving.cancel)
            raise
        return received()

    # Stored messages

    async def recall(
        self,
        message: MessageRef | None = None,
        *,
        id: str | None = None,
        revoke: bool = False,
        forget_history: bool = False,
    ) -> Mutation:
        """Recalls (cancels) a message, or all messages with an ID, as in `recall("order-7")` or `recall(id="order-7")`.

        The result is truthy only if no handler ever received the messages, and none will. The falsy outcomes
        "retry_cancelled", "failed" and "revoked" mean that a message was removed too late for that. With `revoke`,
        leased messages are removed too, and their consumers see `Message.cancelled`. With `forget_history`, the history
        of the jobs is deleted in every queue that they have passed through, even if they have already finished.

        Raises `NotFound` if the queue does not exist.
        """
        target = self._target(message, id, revoke)
        target.forget_history = forget_history
        return await self._mutate(methods.RECALL, target)

    async def reschedule(
        self,
        message: MessageRef | None = None,
        *,
        id: str | None = None,
        delay: Duration | None = None,
        due_at: datetime | None = None,
        calendar: str | CalendarTiming | None = None,
        revoke: bool = False,
    ) -> Mutation:
        """Reschedules a message, or all messages with the given `id`.

        Specify either `delay` (from now) or `due_at`, a `calendar`, or both. The result is truthy only on success. A
        failed job is not changed; use `retry`.
        """
        selected = self._target(message, id, revoke)
        return await self._mutate(methods.RESCHEDULE, selected, time=new_time(delay, due_at, calendar))

    async def retry(self, message: MessageRef | None = None, *, id: str | None = None) -> Mutation:
        """Runs a failed job again with all its attempts, or all failed jobs with the given `id`.

        Call it on the queue that keeps the job. A dead letter returns to the queue that dead-lettered it. The result is
        truthy only on success. Its outcome is "unknown" if there is no such failed job, and "expired" or "replaced" if
        the job stays where it is because its deadline has passed or a newer message takes its place.

        Raises `FailedPrecondition` if the job's queue is full, and `NotFound` if that queue no longer exists.
        """
        return await self._mutate(methods.RETRY, self._target(message, id, False))

    async def expire(
        self, message: MessageRef | None = None, *, id: str | None = None, revoke: bool = False
    ) -> Mutation:
        """Expires and dead-letters a message, or all messages with the given `id`.

        The result is truthy only on success.
        """
        return await self._mutate(methods.EXPIRE_NOW, self._target(message, id, revoke))

    async def move_matching(
        self,
        to_queue: str | Named,
        *,
        all: bool = False,
        dry_run: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Filter],
    ) -> Progress:
        """Moves all messages that match the conditions to another queue. See `recall_matching`.

        They keep their due time and deadline. Messages that cannot be moved stay in place and are counted in the
        result.
        """
        return await self._mutate_matching(
            methods.MOVE_MATCHING, all, dry_run, False, on_progress, conditions, to_queue=name_of(to_queue)
        )

    def _target(self, message: MessageRef | None, id: str | None, revoke: bool) -> inventory_pb2.Target:
        return target(self._session.cluster.namespace, self.name, message, id, revoke)

    async def _mutate(self, method: Any, target: inventory_pb2.Target, **more: Any) -> Mutation:
        mutated: list[inventory_pb2.MutationResult] = []
        while True:
            try:
                response = await self._session.mutator.mutate(method, method.request(target=target, **more))
            except DwellError as error:
                if not mutated:
                    raise
                raise OutcomeUnknown(f"interrupted after {len(mutated)} messages; call again: {error}") from error
            mutated.extend(response.mutated)
            if not response.has_more:
                return mutation(mutated, response.due_at_ms)
            target.after = response.mutated[-1].handle.sequence

    async def browse(self, *, with_bodies: bool = False, **conditions: Unpack[Filter]) -> AsyncIterator[StoredMessage]:
        """Yields the messages that match the conditions (all by default) without consuming them.

        Scheduled messages are yielded first (by due time), followed by ready messages (in delivery order), leased
        messages, retained dead letters and failed messages. A message that changes state during iteration may appear
        twice. Reading a body requires `with_bodies`.

        Raises `NotFound` if the queue does not exist.
        """
        state = conditions.pop("state", None)
        for one_state in (state,) if state else ("scheduled", "ready", "leased", "retained", "failed"):
            conditions["state"] = one_state
            request = inventory_pb2.BrowseMessagesRequest(
                queue=self.name, filter=message_filter(**conditions), with_bodies=with_bodies
            )
            while True:
                page = (
                    await self._session.cluster.call(methods.BROWSE_MESSAGES, request, Idempotency.READ_ONLY)
                ).response
                for stored in page.messages:
                    yield StoredMessage(stored, has_body=with_bodies)
                if not page.next_page_token:
                    break
                request.page_token = page.next_page_token

    async def get(self, message: MessageRef | None = None, *, id: str | None = None) -> list[StoredMessage]:
        """Returns a message, or all messages with the given `id` (oldest first). Message bodies are included.

        Raises `NotFound` if no stored message matches. Use `history` for messages that have left the queue.
        """
        wanted = self._target(message, id, False)
        sequence = wanted.sequences.sequences[0] if wanted.HasField("sequences") else 0
        request = inventory_pb2.GetMessageRequest(queue=self.name, sequence=sequence, message_id=wanted.message_id)
        found: list[StoredMessage] = []
        while True:
            response = (await self._session.cluster.call(methods.GET_MESSAGE, request, Idempotency.READ_ONLY)).response
            found.extend(StoredMessage(stored) for stored in (response.message, *response.additional))
            if not response.has_more:
                return found
            request.after = found[-1].handle.sequence

    async def history(self, message: MessageRef | None = None, *, id: str | None = None) -> History:
        """Returns the recorded events of a message, or of all messages with the given `id`, even after their removal.

        See `HistorySettings` for the retention. Raises `NotFound` if the queue does not exist.
        """
        wanted = self._target(message, id, False)
        sequence = wanted.sequences.sequences[0] if wanted.HasField("sequences") else 0
        request = inventory_pb2.GetHistoryRequest(queue=self.name, sequence=sequence, message_id=wanted.message_id)
        result = await self._session.cluster.call(methods.GET_HISTORY, request, Idempotency.READ_ONLY)
        return history_from_proto(result.response)

    async def job_history(self, message: MessageRef | None = None, *, id: str | None = None) -> JobHistory:
        """Returns a job's attempts in every queue that it was dead-lettered or moved through.

        `id` selects the newest message that has it. Raises `NotFound` if the queue or the ID is unknown.
        """
        wanted = self._target(message, id, False)
        sequence = wanted.sequences.sequences[0] if wanted.HasField("sequences") else 0
        request = inventory_pb2.GetJobHistoryRequest(queue=self.name, sequence=sequence, message_id=wanted.message_id)
        result = await self._session.cluster.call(methods.GET_JOB_HISTORY, request, Idempotency.READ_ONLY)
        return job_history_from_proto(result.response)

    async def forecast(self, within: Duration) -> Forecast:
        """Counts the messages that become ready `within` the given time.

        Raises `NotFound` if the queue does not exist.
        """
        request = inventory_pb2.ForecastRequest(queue=self.name, horizons_ms=[milliseconds(within, "within")])
        due = (await self._session.cluster.call(methods.FORECAST, request, Idempotency.READ_ONLY)).response.due[0]
        return Forecast(due=due.messages, firings=due.firings, exact=due.exact)
