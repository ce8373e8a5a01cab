"""The message lifecycle in the fake broker, driven by requests and a manually advanced clock."""

from __future__ import annotations

from collections.abc import Callable, Iterable, MutableMapping
from heapq import heappop, heappush
from itertools import takewhile
from typing import Any, TypeAlias

import grpc

from dwell.enums import word
from dwell.fake.exchange import Exchange, route
from dwell.fake.queue import LEASED, READY, RETAINED, SCHEDULED, Consumer, Message, Queue, RequestError, size_of
from dwell.fake.schedule import Schedule
from dwell.v1 import inventory_pb2, message_pb2, messages_pb2, queues_pb2

_RECEIVE_MS = 30_000
_DEDUPE_MS = 5 * 60_000
_YEARS_MS = 10 * 365 * 24 * 60 * 60_000

EXPIRED = message_pb2.DEATH_REASON_EXPIRED
REJECTED = message_pb2.DEATH_REASON_REJECTED
DELIVERY_LIMIT = message_pb2.DEATH_REASON_DELIVERY_LIMIT


class Broker:
    """A minimal implementation of docs/reference/semantics.md."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.queues: dict[str, Queue] = {}
        self.exchanges: dict[str, Exchange] = {}
        self.schedules: dict[str, Schedule] = {}
        self.last_sequence = 0
        self._last_token = 0
        # A heap of message timers. Stale entries are skipped when they are popped.
        self._timers: list[tuple[int, int, Message]] = []

    def find(self, name: str) -> Queue:
        """Returns the named queue. Raises `RequestError` if it does not exist."""
        if name not in self.queues:
            raise RequestError(grpc.StatusCode.NOT_FOUND, f"queue `{name}` does not exist")
        return self.queues[name]

    # Time

    def advance(self, by_ms: int) -> None:
        """Advances the clock, processing each timer and schedule at its due time."""
        end_ms = self.now_ms + by_ms
        while (next_ms := self._next_change_ms()) and next_ms <= end_ms:
            self.now_ms = max(next_ms, self.now_ms)
            while self._timers and self._timers[0][0] <= self.now_ms:
                time_ms, sequence, message = heappop(self._timers)
                is_present = sequence in message.queue.messages and self.queues.get(message.queue.name) is message.queue
                if is_present and message.next_change_ms() == time_ms:
                    self._change(message)
            for schedule in list(self.schedules.values()):
                if 0 < schedule.next_due_ms <= self.now_ms:
                    schedule.fire(schedule.next_due_ms, self.now_ms, self.publish)
            self.deliver()
        self.now_ms = end_ms

    def _next_change_ms(self) -> int:
        times_ms = [timer[0] for timer in self._timers[:1]]
        times_ms += [schedule.next_due_ms for schedule in self.schedules.values()]
        return min((time_ms for time_ms in times_ms if time_ms), default=0)

    def _change(self, message: Message) -> None:
        if message.state == LEASED:
            self.requeue(message)
        elif message.expires_at_ms and message.expires_at_ms <= self.now_ms:
            self.dead_letter(message, EXPIRED)
        else:
            message.state = READY
            self._changed(message)

    def _changed(self, message: Message) -> None:
        time_ms = message.next_change_ms()
        if 0 < time_ms <= self.now_ms:
            self._change(message)
            return
        if time_ms:
            heappush(self._timers, (time_ms, message.sequence, message))
        message.queue.changed(message)

    # Publishing

    def publish(self, messages: Iterable[messages_pb2.PublishMessage]) -> list[messages_pb2.PublishResult]:
        """Publishes a batch of messages. If routing fails for any message, the whole batch is rejected."""
        routed = [(message, self.route(message)) for message in messages]
        return [self._store(message, queues) for message, queues in routed]

    def reached(self, message: messages_pb2.PublishMessage) -> list[Queue]:
        """Returns the destination queues of a message, or an empty list if routing fails."""
        try:
            return self.route(message)
        except RequestError:
            return []

    def route(self, message: messages_pb2.PublishMessage) -> list[Queue]:
        """Returns the destination queues of a message.

        Raises `RequestError` if the queue or exchange does not exist, or if a mandatory message is unroutable.
        """
        if not message.exchange:
            return [self.find(message.routing_key)]
        names = route(self.exchanges, message.exchange, message.routing_key, message.message)
        if message.mandatory and not names:
            raise RequestError(
                grpc.StatusCode.FAILED_PRECONDITION, f"exchange `{message.exchange}` has no matching queue"
            )
        return [queue for name, queue in self.queues.items() if name in names]

    def _store(self, message: messages_pb2.PublishMessage, queues: list[Queue]) -> messages_pb2.PublishResult:
        known = {queue: queue.find_duplicate(message.dedupe_id, self.now_ms) for queue in queues if message.dedupe_id}
        for queue in queues:
            if not known.get(queue) and is_full(queue, 1, size_of(message)):
                queue.totals.refused += 1
                return messages_pb2.PublishResult(outcome=messages_pb2.PUBLISH_OUTCOME_REJECTED, rejected_by=queue.name)
        copies = []
        for queue in queues:
            if first := known.get(queue):
                queue.totals.deduplicated += 1
                state: Any = first.state if first.sequence in queue.messages else messages_pb2.ORIGINAL_STATE_GONE
                copies.append(messages_pb2.PublishCopy(handle=first.handle(), duplicate=True, original_state=state))
                continue
            timing, delay_ms = message.timing, queue.settings.default_delay_ms
            if timing.HasField("delay_ms"):
                delay_ms = timing.delay_ms
            due_ms = timing.deliver_at_ms if timing.HasField("deliver_at_ms") else self.now_ms + delay_ms
            stored = self.add(queue, message, due_ms, ttl_ms=timing.ttl_ms, expire_at_ms=timing.expire_at_ms)
            if message.dedupe_id:
                window_ms = queue.settings.dedupe_window_ms or _DEDUPE_MS
                queue.known[message.dedupe_id] = stored, 0 if message.unique else self.now_ms + window_ms
            copies.append(messages_pb2.PublishCopy(handle=stored.handle()))
        if not copies:
            return messages_pb2.PublishResult(outcome=messages_pb2.PUBLISH_OUTCOME_UNROUTABLE)
        is_known = all(copy.duplicate for copy in copies)
        return messages_pb2.PublishResult(
            handle=copies[0].handle,
            duplicate=copies[0].duplicate,
            original_state=copies[0].original_state,
            additional=copies[1:],
            outcome=messages_pb2.PUBLISH_OUTCOME_DUPLICATE if is_known else messages_pb2.PUBLISH_OUTCOME_STORED,
        )

    def add(
        self,
        queue: Queue,
        published: messages_pb2.PublishMessage,
        due_ms: int,
        *,
        ttl_ms: int = 0,
        expire_at_ms: int = 0,
        deaths: Iterable[message_pb2.Death] = (),
        first_death: message_pb2.Death | None = None,
    ) -> Message:
        """Adds a message to a queue without checking the queue's limits."""
        self.last_sequence += 1
        ttls_ms = [one for one in (ttl_ms, queue.settings.message_ttl_ms) if one]
        message = Message(
            queue=queue,
            sequence=self.last_sequence,
            published=messages_pb2.PublishMessage.FromString(published.SerializeToString()),
            published_at_ms=self.now_ms,
            ready_at_ms=0,
            ttl_ms=min(ttls_ms, default=0),
            expire_at_ms=expire_at_ms,
            deaths=list(deaths),
            first_death=first_death,
        )
        if queue.settings.HasField("priority_max"):
            content = message.published.message
            content.priority = min(content.priority, queue.settings.priority_max)
        queue.messages[message.sequence] = message
        queue.ids[published.message.message_id].append(message.sequence)
        queue.bytes += size_of(published)
        queue.totals.published += 1
        self.place(message, max(due_ms, self.now_ms))
        return message

    def place(self, message: Message, due_ms: int) -> None:
        """Schedules an unleased message for `due_ms`."""
        message.queue.retained.pop(message.sequence, None)
        message.state = SCHEDULED
        message.set_ready_at(due_ms)
        self._changed(message)

    # Delivery

    def deliver(self) -> None:
        """Delivers ready messages round-robin to consumers that have not reached their prefetch limit."""
        for queue in self.queues.values():
            while free := next((one for one in queue.consumers if len(one.held) < one.credit), None):
                if not (message := queue.next_ready()):
                    break
                queue.consumers.remove(free)
                queue.consumers.append(free)
                deliveries = messages_pb2.Deliveries(deliveries=[self.lease(message, free)])
                free.answers.append(messages_pb2.ConsumeResponse(deliveries=deliveries))

    def lease(self, message: Message, consumer: Consumer | None = None) -> message_pb2.Delivery:
        """Leases a message to `consumer`. Without a consumer, the lease expires after the queue's `lease_timeout`."""
        self._last_token += 1
        message.state, message.token, message.consumer = LEASED, self._last_token, consumer
        message.queue.totals.delivered += 1
        if message.published.group:
            message.queue.group_heads[message.published.group] = message
        if consumer:
            consumer.held.add(message)
        else:
            message.lease_ends_at_ms = self.now_ms + (message.queue.settings.lease_timeout_ms or _RECEIVE_MS)
        self._changed(message)
        return message_pb2.Delivery(
            handle=message.handle(),
            token=message.token,
            message=message.published.message,
            delivery_count=message.attempts,
            requeued_count=message.requeued,
            published_at_ms=message.published_at_ms,
            ready_at_ms=message.ready_at_ms,
            lease_deadline_ms=message.lease_ends_at_ms,
            exchange=message.published.exchange,
            routing_key=message.published.routing_key,
            group=message.published.group,
            deaths=message.deaths,
        )

    def settle(
        self, queue: Queue, leases: Iterable[message_pb2.Lease], end: Callable[[Message], None]
    ) -> list[message_pb2.Lease]:
        """Invokes the `end` callback on each message whose lease is still valid. Returns the invalid leases."""
        lost = []
        for lease in leases:
            if message := held(queue, lease):
                end(message)
            else:
                lost.append(lease)
        return lost

    def acknowledge(self, message: Message) -> None:
        """Acknowledges a message and removes it from its queue."""
        message.queue.totals.acknowledged += 1
        self.remove(message, inventory_pb2.MUTATION_OUTCOME_ACKNOWLEDGED)

    def requeue(
        self, message: Message, delay_ms: int | None = None, *, skip_delivery_count: bool = False, explanation: str = ""
    ) -> None:
        """Requeues a message after `delay_ms`. The delay defaults to the queue's backoff."""
        settings, totals = message.queue.settings, message.queue.totals
        self.release(message)
        totals.returned += 1
        if skip_delivery_count:
            totals.requeued += 1
            message.requeued += 1
            delay_ms = 0
        else:
            message.attempts += 1
            attempts_max = settings.attempts_max or (settings.delivery_limit and settings.delivery_limit + 1)
            if attempts_max and message.attempts >= attempts_max:
                totals.exhausted += 1
                self.dead_letter(message, DELIVERY_LIMIT, explanation)
                return
            delay_ms = _wait_ms(settings, message.attempts) if delay_ms is None else delay_ms
        message.state = SCHEDULED
        if delay_ms:
            message.ready_at_ms = self.now_ms + delay_ms
        self._changed(message)

    def release(self, message: Message) -> None:
        """Clears a message's lease."""
        if message.consumer:
            message.consumer.held.discard(message)
        message.consumer, message.lease_ends_at_ms = None, 0

    def remove(self, message: Message, ending: inventory_pb2.MutationOutcome) -> None:
        """Removes a message and records its final outcome."""
        self.release(message)
        queue = message.queue
        del queue.messages[message.sequence]
        queue.retained.pop(message.sequence, None)
        queue.final_outcomes[message.sequence] = ending
        queue.bytes -= size_of(message.published)
        queue.release_group(message)
        queue.changed(message)

    # Dead letters

    def dead_letter(self, message: Message, reason: message_pb2.DeathReason, explanation: str = "") -> None:
        """Records the death of a message and routes it to the queue's dead-letter destination, if any."""
        queue, totals = message.queue, message.queue.totals
        totals.expired += reason == EXPIRED
        totals.rejected += reason == REJECTED
        original_key = message.published.routing_key if message.published.exchange else queue.name
        death = message_pb2.Death(
            queue=queue.name,
            reason=reason,
            exchange=message.published.exchange,
            routing_key=original_key,
            count=1,
            first_at_ms=self.now_ms,
            last_at_ms=self.now_ms,
            explanation=explanation,
        )
        for before in message.deaths:
            if (before.queue, before.reason) == (queue.name, reason):
                death.count += before.count
                death.first_at_ms = before.first_at_ms
        if not queue.settings.HasField("dead_letter"):
            self.remove(message, _outcome_of(death))
        elif not self._route_dead_letter(message, death):
            self._retain(message, death)

    def route_retained(self) -> None:
        """Routes the retained dead letters that now have a destination."""
        for queue in self.queues.values():
            if queue.settings.HasField("dead_letter"):
                for sequence, death in sorted(queue.retained.items()):
                    self._route_dead_letter(queue.messages[sequence], death)

    def _route_dead_letter(self, message: Message, death: message_pb2.Death) -> bool:
        """Moves a dead letter to its destinations. Returns False, changing nothing, if it must be retained."""
        queue, totals = message.queue, message.queue.totals
        deaths = [death, *(one for one in message.deaths if (one.queue, one.reason) != (death.queue, death.reason))]
        first = message.first_death or death
        to = queue.settings.dead_letter
        key = to.routing_key if to.HasField("routing_key") else death.routing_key
        letter = messages_pb2.PublishMessage(
            exchange=to.exchange, routing_key=key, message=message.published.message, group=message.published.group
        )
        _set_death_headers(letter.message.headers, first, deaths)
        # Break dead-letter cycles. Otherwise, an expiring message could move through the same queues forever.
        expirations = takewhile(lambda one: one.reason == EXPIRED, deaths)
        cycle = {one.queue for one in expirations}
        queues = [target for target in self.reached(letter) if target.name not in cycle]
        if not queues and queue.settings.dead_letter_strategy != queues_pb2.DEAD_LETTER_STRATEGY_AT_MOST_ONCE:
            return False
        self.remove(message, _outcome_of(death))
        totals.dead_lettered += bool(queues)
        totals.dead_letters_lost += not queues
        for target in queues:
            due_ms = self.now_ms + target.settings.default_delay_ms
            self.add(target, letter, due_ms, deaths=deaths, first_death=first)
        return True

    def _retain(self, message: Message, death: message_pb2.Death) -> None:
        self.release(message)
        message.state, message.ready_at_ms, message.expires_at_ms = RETAINED, self.now_ms, 0
        message.queue.retained[message.sequence] = death
        message.queue.release_group(message)
        self._changed(message)


def held(queue: Queue, lease: message_pb2.Lease) -> Message | None:
    """Returns the leased message, or None if the lease is no longer valid."""
    message = queue.messages.get(lease.sequence)
    return message if message and message.state == LEASED and message.token == lease.token else None


def is_full(queue: Queue, messages: int, size: int) -> bool:
    """Returns whether adding the given number of messages and bytes would exceed the queue's limits."""
    most, bytes_limit = queue.settings.messages_max, queue.settings.bytes_max
    has_too_many = bool(most) and len(queue.messages) + messages > most
    return has_too_many or (bool(bytes_limit) and queue.bytes + size > bytes_limit)


def _outcome_of(death: message_pb2.Death) -> inventory_pb2.MutationOutcome:
    is_expired = death.reason == EXPIRED
    return inventory_pb2.MUTATION_OUTCOME_EXPIRED if is_expired else inventory_pb2.MUTATION_OUTCOME_DISCARDED


def _wait_ms(settings: queues_pb2.QueueSettings, attempts: int) -> int:
    if not settings.HasField("backoff"):
        return 0
    factors = {queues_pb2.BACKOFF_KIND_LINEAR: attempts, queues_pb2.BACKOFF_KIND_EXPONENTIAL: 2 ** (attempts - 1)}
    return min(settings.backoff.base_ms * factors.get(settings.backoff.kind, 1), settings.backoff.cap_ms or _YEARS_MS)


def _set_death_headers(
    headers: MutableMapping[str, str], first: message_pb2.Death, deaths: list[message_pb2.Death]
) -> None:
    for which, death in (("first", first), ("last", deaths[0])):
        headers[f"x-{which}-death-queue"] = death.queue
        headers[f"x-{which}-death-reason"] = word(message_pb2.DeathReason, death.reason).replace("_", "-")
        headers[f"x-{which}-death-exchange"] = death.exchange
        headers.pop(f"x-{which}-death-explanation", None)
        if death.explanation:
            headers[f"x-{which}-death-explanation"] = death.explanation
    headers["x-death-count"] = str(sum(death.count for death in deaths))


Calls: TypeAlias = dict[str, Callable[[Broker, Any], Any]]
"""RPC handlers by method path. A handler raises `RequestError` to reject a request."""
