"""One queue: what goes in, what comes out, and what stands in it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from typing_extensions import Self, Unpack

from dwell.aio.consumer import Consumer
from dwell.aio.message import Message
from dwell.errors import InvalidArgument, OutcomeUnknown
from dwell.outcomes import Progress, Published, Revision, progress, published, revision
from dwell.outgoing import Body, MessageOptions, Named, name_of, outgoing, parts
from dwell.received import Received, Standing
from dwell.selection import Conditions, Located, message_filter, target
from dwell.settings import QueueInfo, QueueSettings, queue_info, queue_settings, tell
from dwell.times import Duration, epoch_milliseconds, milliseconds, seconds
from dwell.v1 import inventory_pb2, messages_pb2, queues_pb2
from dwell.wire import methods
from dwell.wire.cluster import Effect
from dwell.wire.session import Session

_ON_ITS_WAY_S = 1.0
"""For so long a call that was given up may still bring a message."""


@dataclass(frozen=True, slots=True)
class Forecast:
    """What a queue will have to do."""

    due: int
    """Scheduled messages that are ready by then."""
    firings: int
    """Messages that schedules will have published to the queue by then, besides."""
    exact: bool
    """False if there are so many that a part is estimated."""


class Queue:
    """A queue by its name, whether it exists or not. Made by `Client.queue`.

    Calls are repeated through a failover for the client's `timeout`, and done once. Those that change something may raise
    `OutcomeUnknown`, if the time is over and no answer came; all may raise `Unavailable`, with nothing done.
    """

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self.name = name

    def __repr__(self) -> str:
        return f"<Queue {self.name}>"

    # The queue itself

    async def declare(self, **settings: Unpack[QueueSettings]) -> Self:
        """Makes the queue, if there is none, as `QueueSettings` say. Errors: `AlreadyExists` if it has other settings."""
        fields, _ = queue_settings(settings)
        request = queues_pb2.DeclareQueueRequest(queue=self.name, settings=fields)
        response = (await self._session.cluster.call(methods.DECLARE_QUEUE, request, Effect.LIMITED)).response
        tell("queue", self.name, response.warnings)
        return self

    async def update(self, **settings: Unpack[QueueSettings]) -> None:
        """Changes the settings that are named. Errors: `NotFound`; `FailedPrecondition` for those that stay as declared."""
        fields, names = queue_settings(settings)
        request = queues_pb2.UpdateQueueRequest(queue=self.name, settings=fields, fields=names)
        response = (await self._session.cluster.call(methods.UPDATE_QUEUE, request, Effect.SAME)).response
        tell("queue", self.name, response.warnings)

    async def delete(self, *, if_empty: bool = False, if_unused: bool = False) -> int:
        """Deletes the queue, and says how many messages went with it. Errors: `NotFound`; `FailedPrecondition` if it is not
        empty, or has a consumer, and was not to have."""
        request = queues_pb2.DeleteQueueRequest(queue=self.name, if_empty=if_empty, if_unused=if_unused)
        return (await self._session.cluster.call(methods.DELETE_QUEUE, request, Effect.REMOVAL)).response.messages

    async def describe(self) -> QueueInfo:
        """Its settings, and how many messages it holds. Errors: `NotFound`."""
        request = queues_pb2.DescribeQueueRequest(queue=self.name)
        return queue_info(
            (await self._session.cluster.call(methods.DESCRIBE_QUEUE, request, Effect.NONE)).response.queue
        )

    # What goes in

    async def publish(self, body: Body, **options: Unpack[MessageOptions]) -> Published:
        """Stores a message: once, also if the call has to be repeated. It is on the disks of a majority of nodes then.

        `bytes` go as they are, a `str` as UTF-8, anything else as JSON. `MessageOptions` has the options: `delay`, `at`, `ttl`,
        `priority`, `headers` and so on. Many that are awaited together travel together.
        Errors: `QueueFull`; `NotFound` if there is no such queue; `InvalidArgument`.
        """
        return published(await self._session.publisher.publish(outgoing("", self.name, body, **options)))

    async def publish_all(self, bodies: Iterable[Body], **options: Unpack[MessageOptions]) -> list[Published]:
        """Stores a message for each body, up to a thousand at a time, in their order. After an error the earlier thousands are
        stored, and some of the last one may be: `Client.transaction` is all or nothing."""
        stored: list[Published] = []
        for some in parts(bodies):
            messages = [outgoing("", self.name, body, **options) for body in some]
            stored += map(published, await self._session.publisher.publish_all(messages))
        return stored

    async def call(self, body: Body, *, timeout: Duration = 10, **options: Unpack[MessageOptions]) -> Received:
        """Sends a request, and returns the reply that its consumer gives by `Message.reply`. A request that nobody takes in
        time expires. Errors: `NoReply`; those of `publish`."""
        options.setdefault("ttl", timeout)
        request = outgoing("", self.name, body, **options)
        return Received(await self._session.replies.call(request, seconds(timeout)))

    # What comes out

    def consume(self, *, prefetch: int = 100, session_timeout: Duration = 0) -> Consumer:
        """Takes messages as they come, up to `prefetch` (1 to 10000) at a time; what was not begun costs no attempt.

        If this program dies, others get what it held after `session_timeout` (100 ms to 24 h; 0: 30 s).
        """
        return Consumer(self._session, self._session.feed(self.name, prefetch, milliseconds(session_timeout)))

    async def receive(self, *, wait: Duration = 0) -> Message | None:
        """Takes one message; None if none is ready for so long (up to 60 s). It comes back after the queue's `lease_timeout`
        unless it is settled by then. For a program that goes on, `consume` is the better way. Errors: `NotFound`."""
        wait_ms = milliseconds(wait)
        request = messages_pb2.ReceiveRequest(queue=self.name, messages_max=1, wait_ms=wait_ms)
        receiving = asyncio.create_task(
            self._session.cluster.call(methods.RECEIVE, request, Effect.SAME, patience_s=wait_ms / 1000)
        )

        def received() -> Message | None:
            for delivery in receiving.result().response.deliveries:
                return Message(self._session, delivery, self._session.settler(self.name))
            return None

        def give_back(_: object) -> None:
            if not receiving.cancelled() and not receiving.exception() and (message := received()):
                message.conclude(asyncio.CancelledError())

        try:
            await asyncio.shield(receiving)
        except asyncio.CancelledError:
            # A message that is on its way already would be leased to nobody.
            receiving.add_done_callback(give_back)
            asyncio.get_running_loop().call_later(_ON_ITS_WAY_S, receiving.cancel)
            raise
        return received()

    # What stands in it

    async def recall(self, message: Located | None = None, *, id: str | None = None, revoke: bool = False) -> Revision:
        """Withdraws a message, or all with this `id`. True only if nobody will ever see it; `outcome` says more.

        With `revoke` also from a consumer that has it. Errors: `NotFound` for the queue.
        """
        return await self._revise(methods.RECALL, self._target(message, id, revoke))

    async def reschedule(
        self,
        message: Located | None = None,
        *,
        id: str | None = None,
        delay: Duration | None = None,
        at: datetime | None = None,
        revoke: bool = False,
    ) -> Revision:
        """Gives a message, or all with this `id`, another time: `delay` from now, or `at`. True only if that is done."""
        return await self._revise(methods.RESCHEDULE, self._target(message, id, revoke), time=_new_time(delay, at))

    async def expire(self, message: Located | None = None, *, id: str | None = None, revoke: bool = False) -> Revision:
        """Lets a message, or all with this `id`, expire now: it becomes a dead letter. True only if that is done."""
        return await self._revise(methods.EXPIRE, self._target(message, id, revoke))

    def _target(self, message: Located | None, id: str | None, revoke: bool) -> inventory_pb2.Target:
        return target(self._session.cluster.namespace, self.name, message, id, revoke)

    async def _revise(self, method: Any, target: inventory_pb2.Target, **more: Any) -> Revision:
        revised: list[inventory_pb2.Revised] = []
        while True:

            async def call(producer: messages_pb2.ProducerSequence) -> Any:
                request = method.request(target=target, producer=producer, **more)
                return await self._session.cluster.call(method, request, Effect.SAME)

            answer = await self._session.producers.number(call)
            response = answer.response
            # A server that does not heed numbers finds its own first attempt done, and cannot tell.
            if answer.repeated and not response.numbered and not revision(response.revised):
                raise OutcomeUnknown(f"the first answer was lost, and now it is: {revision(response.revised).outcome}")
            revised.extend(response.revised)
            if not response.has_more:
                return revision(revised)
            target.after = response.revised[-1].handle.sequence

    async def recall_matching(
        self,
        *,
        everything: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> Progress:
        """Withdraws all messages that meet the conditions, or `everything`. With `dry_run` it only counts them.

        It goes in steps, after each of which `on_progress` is told. Errors: `InvalidArgument` without a condition;
        `NotFound`; `OutcomeUnknown` if it broke off: what was done stays done, and to call again does the rest.
        """
        return await self._sweep(methods.RECALL_MATCHING, everything, dry_run, revoke, on_progress, conditions)

    async def reschedule_matching(
        self,
        *,
        delay: Duration | None = None,
        at: datetime | None = None,
        everything: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> Progress:
        """Gives all messages that meet the conditions another time, as `recall_matching` withdraws them."""
        time = _new_time(delay, at)
        return await self._sweep(
            methods.RESCHEDULE_MATCHING, everything, dry_run, revoke, on_progress, conditions, time=time
        )

    async def expire_matching(
        self,
        *,
        everything: bool = False,
        dry_run: bool = False,
        revoke: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> Progress:
        """Lets all messages that meet the conditions expire now, as `recall_matching` withdraws them."""
        return await self._sweep(methods.EXPIRE_MATCHING, everything, dry_run, revoke, on_progress, conditions)

    async def redrive(
        self,
        *,
        to: str | Named = "",
        everything: bool = False,
        dry_run: bool = False,
        on_progress: Callable[[Progress], object] | None = None,
        **conditions: Unpack[Conditions],
    ) -> Progress:
        """Moves dead letters back to the queues that they died in, or all to another one, to be tried anew: those that meet
        the conditions, or `everything`. Those that cannot go stay, and are counted. Errors: as `recall_matching`."""
        return await self._sweep(
            methods.REDRIVE_MATCHING, everything, dry_run, False, on_progress, conditions, to_queue=name_of(to)
        )

    async def _sweep(
        self,
        method: Any,
        everything: bool,
        dry_run: bool,
        revoke: bool,
        on_progress: Callable[[Progress], object] | None,
        conditions: Conditions,
        **more: Any,
    ) -> Progress:
        selection = inventory_pb2.Selection(
            queue=self.name, filter=message_filter(**conditions), all=everything, revoke=revoke
        )
        request = method.request(**{"count_only" if dry_run else "selection": selection}, **more)
        last = Progress()
        async for step in self._session.cluster.read(method, request):
            last = progress(step)
            if on_progress:
                on_progress(last)
        return last

    async def browse(self, *, with_bodies: bool = False, **conditions: Unpack[Conditions]) -> AsyncIterator[Standing]:
        """Shows the messages that meet the conditions, or all, without taking them: scheduled ones by their time, then ready
        ones in the order of delivery, then leased ones. One whose state changes meanwhile may be shown twice. Errors:
        `NotFound`."""
        state = conditions.pop("state", None)
        for one_state in (state,) if state else ("scheduled", "ready", "leased"):
            conditions["state"] = one_state
            request = inventory_pb2.BrowseMessagesRequest(
                queue=self.name, filter=message_filter(**conditions), with_bodies=with_bodies
            )
            while True:
                page = (await self._session.cluster.call(methods.BROWSE, request, Effect.NONE)).response
                for stored in page.messages:
                    yield Standing(stored)
                if not page.next_page_token:
                    break
                request.page_token = page.next_page_token

    async def get(self, message: Located | None = None, *, id: str | None = None) -> list[Standing]:
        """Shows a message, or all with this `id`, the oldest first, with their bodies. Errors: `NotFound` if there is none."""
        wanted = self._target(message, id, False)
        sequence = wanted.sequences.sequences[0] if wanted.HasField("sequences") else 0
        request = inventory_pb2.GetMessageRequest(queue=self.name, sequence=sequence, message_id=wanted.message_id)
        found: list[Standing] = []
        while True:
            response = (await self._session.cluster.call(methods.GET, request, Effect.NONE)).response
            found.extend(Standing(stored) for stored in (response.message, *response.further))
            if not response.has_more:
                return found
            request.after = found[-1].handle.sequence

    async def forecast(self, within: Duration) -> Forecast:
        """How many messages become ready within a time from now. Errors: `NotFound`."""
        request = inventory_pb2.ForecastRequest(queue=self.name, horizons_ms=[milliseconds(within)])
        due = (await self._session.cluster.call(methods.FORECAST, request, Effect.NONE)).response.due[0]
        return Forecast(due=due.messages, firings=due.firings, exact=due.exact)


def _new_time(delay: Duration | None, at: datetime | None) -> inventory_pb2.NewTime:
    if (delay is None) == (at is None):
        raise InvalidArgument("say when: a `delay` from now, or a time `at`")
    if delay is not None:
        return inventory_pb2.NewTime(delay_ms=milliseconds(delay))
    assert at is not None
    return inventory_pb2.NewTime(deliver_at_ms=epoch_milliseconds(at))
