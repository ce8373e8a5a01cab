"""What happens to messages: by commands, and by time, which stands still until it is told to pass."""

from __future__ import annotations

from collections.abc import Callable, Iterable, MutableMapping
from heapq import heappop, heappush
from itertools import takewhile
from typing import Any, TypeAlias

import grpc

from dwell.fake.exchange import Exchange, route
from dwell.fake.queue import LEASED, READY, SCHEDULED, Consumer, Message, Queue, Refused, size_of
from dwell.fake.schedule import Schedule
from dwell.v1 import inventory_pb2, message_pb2, messages_pb2, queues_pb2
from dwell.words import word

_RECEIVE_MS = 30_000
_DEDUPE_MS = 5 * 60_000
_YEARS_MS = 10 * 365 * 24 * 60 * 60_000

EXPIRED = message_pb2.DEATH_REASON_EXPIRED
REJECTED = message_pb2.DEATH_REASON_REJECTED
TRIED_TOO_OFTEN = message_pb2.DEATH_REASON_DELIVERY_LIMIT


class Broker:
    """Its rules are those of docs/semantics.md, in the plainest form."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.queues: dict[str, Queue] = {}
        self.exchanges: dict[str, Exchange] = {}
        self.schedules: dict[str, Schedule] = {}
        self.last_sequence = 0
        self._last_token = 0
        # A heap: when something is to happen to a message, unless its plans have changed since.
        self._timers: list[tuple[int, int, Message]] = []

    def find(self, name: str) -> Queue:
        """Errors: `Refused`."""
        if name not in self.queues:
            raise Refused(grpc.StatusCode.NOT_FOUND, f"queue `{name}` does not exist")
        return self.queues[name]

    # Time

    def advance(self, by_ms: int) -> None:
        """Lets all happen that is due by then, each at its time."""
        end_ms = self.now_ms + by_ms
        while (next_ms := self._next_change_ms()) and next_ms <= end_ms:
            self.now_ms = max(next_ms, self.now_ms)
            while self._timers and self._timers[0][0] <= self.now_ms:
                time_ms, sequence, message = heappop(self._timers)
                is_there = sequence in message.queue.messages and self.queues.get(message.queue.name) is message.queue
                if is_there and message.next_change_ms() == time_ms:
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
            self.give_back(message)
        elif message.expires_at_ms and message.expires_at_ms <= self.now_ms:
            self.die(message, EXPIRED)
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

    # What goes in

    def publish(self, messages: Iterable[messages_pb2.PublishMessage]) -> list[messages_pb2.PublishResult]:
        """All of them, or none if one is refused."""
        routed = [(message, self.route(message)) for message in messages]
        return [self._store(message, queues) for message, queues in routed]

    def reached(self, message: messages_pb2.PublishMessage) -> list[Queue]:
        """The queues that it would go to now, if any."""
        try:
            return self.route(message)
        except Refused:
            return []

    def route(self, message: messages_pb2.PublishMessage) -> list[Queue]:
        """Errors: `Refused` if it names what does not exist, or is mandatory and reaches nothing."""
        if not message.exchange:
            return [self.find(message.routing_key)]
        names = route(self.exchanges, message.exchange, message.routing_key, message.message.headers)
        if message.mandatory and not names:
            raise Refused(grpc.StatusCode.FAILED_PRECONDITION, f"exchange `{message.exchange}` has no queue for it")
        return [queue for name, queue in self.queues.items() if name in names]

    def _store(self, message: messages_pb2.PublishMessage, queues: list[Queue]) -> messages_pb2.PublishResult:
        known = {queue: queue.find_known(message.dedupe_id, self.now_ms) for queue in queues if message.dedupe_id}
        for queue in queues:
            if not known.get(queue) and is_full(queue, 1, size_of(message)):
                queue.totals.refused += 1
                return messages_pb2.PublishResult(outcome=messages_pb2.PUBLISH_OUTCOME_REJECTED, rejected_by=queue.name)
        copies = []
        for queue in queues:
            if first := known.get(queue):
                queue.totals.deduplicated += 1
                state: Any = first.state if first.sequence in queue.messages else messages_pb2.FIRST_STATE_GONE
                copies.append(messages_pb2.PublishCopy(handle=first.handle(), duplicate=True, first_state=state))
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
            first_state=copies[0].first_state,
            further=copies[1:],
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
        """A new message, whether there is room or not."""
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
        """Gives a message that nobody has its time."""
        message.state = SCHEDULED
        message.set_ready_at(due_ms)
        self._changed(message)

    # What comes out

    def deliver(self) -> None:
        """To consumers that have credit left, in turn."""
        for queue in self.queues.values():
            while free := next((one for one in queue.consumers if len(one.held) < one.credit), None):
                if not (message := queue.next_ready()):
                    break
                queue.consumers.remove(free)
                queue.consumers.append(free)
                deliveries = messages_pb2.Deliveries(deliveries=[self.lease(message, free)])
                free.answers.append(messages_pb2.ConsumeResponse(deliveries=deliveries))

    def lease(self, message: Message, consumer: Consumer | None = None) -> message_pb2.Delivery:
        """To a consumer, or for the queue's `lease_timeout`."""
        self._last_token += 1
        message.state, message.token, message.consumer = LEASED, self._last_token, consumer
        message.queue.totals.delivered += 1
        if message.published.group:
            message.queue.turns[message.published.group] = message
        if consumer:
            consumer.held.add(message)
        else:
            message.lease_ends_at_ms = self.now_ms + (message.queue.settings.lease_timeout_ms or _RECEIVE_MS)
        self._changed(message)
        return message_pb2.Delivery(
            handle=message.handle(),
            token=message.token,
            message=message.published.message,
            delivery_count=message.tries,
            given_back_count=message.given_back,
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
        """Ends leases, and returns those that are not held any more."""
        lost = []
        for lease in leases:
            if message := held(queue, lease):
                end(message)
            else:
                lost.append(lease)
        return lost

    def acknowledge(self, message: Message) -> None:
        """It is done."""
        message.queue.totals.acknowledged += 1
        self.remove(message, inventory_pb2.REVISION_OUTCOME_ACKNOWLEDGED)

    def give_back(
        self, message: Message, delay_ms: int | None = None, *, untried: bool = False, explanation: str = ""
    ) -> None:
        """To its queue; after its backoff, if there is no delay."""
        settings, totals = message.queue.settings, message.queue.totals
        self.release(message)
        totals.returned += 1
        if untried:
            totals.given_back += 1
            message.given_back += 1
            delay_ms = 0
        else:
            message.tries += 1
            tries_max = settings.attempts_max or (settings.delivery_limit and settings.delivery_limit + 1)
            if tries_max and message.tries >= tries_max:
                totals.exhausted += 1
                self.die(message, TRIED_TOO_OFTEN, explanation)
                return
            delay_ms = _wait_ms(settings, message.tries) if delay_ms is None else delay_ms
        message.state = SCHEDULED
        if delay_ms:
            message.ready_at_ms = self.now_ms + delay_ms
        self._changed(message)

    def release(self, message: Message) -> None:
        """Nobody has it any more."""
        if message.consumer:
            message.consumer.held.discard(message)
        message.consumer, message.lease_ends_at_ms = None, 0

    def remove(self, message: Message, ending: inventory_pb2.RevisionOutcome) -> None:
        """It is gone."""
        self.release(message)
        queue = message.queue
        del queue.messages[message.sequence]
        queue.endings[message.sequence] = ending
        queue.bytes -= size_of(message.published)
        queue.give_up_turn(message)
        queue.changed(message)

    # Dead letters

    def die(self, message: Message, reason: message_pb2.DeathReason, explanation: str = "") -> None:
        """It goes where its queue's dead letters go."""
        queue, totals = message.queue, message.queue.totals
        totals.expired += reason == EXPIRED
        totals.rejected += reason == REJECTED
        is_expired = reason == EXPIRED
        ending = inventory_pb2.REVISION_OUTCOME_EXPIRED if is_expired else inventory_pb2.REVISION_OUTCOME_DISCARDED
        self.remove(message, ending)
        if not queue.settings.HasField("dead_letter"):
            return
        came_with = message.published.routing_key if message.published.exchange else queue.name
        death = message_pb2.Death(
            queue=queue.name,
            reason=reason,
            exchange=message.published.exchange,
            routing_key=came_with,
            count=1,
            first_at_ms=self.now_ms,
            last_at_ms=self.now_ms,
            explanation=explanation,
        )
        before = [one for one in message.deaths if (one.queue, one.reason) == (queue.name, reason)]
        for one in before:
            death.count += one.count
            death.first_at_ms = one.first_at_ms
        deaths = [death, *(one for one in message.deaths if one not in before)]
        first = message.first_death or death
        to = queue.settings.dead_letter
        key = to.routing_key if to.HasField("routing_key") else came_with if to.exchange else queue.name
        letter = messages_pb2.PublishMessage(
            exchange=to.exchange, routing_key=key, message=message.published.message, group=message.published.group
        )
        _tell_deaths(letter.message.headers, first, deaths)
        # What no consumer has looked at would go around for ever.
        by_themselves = takewhile(lambda one: one.reason == EXPIRED, deaths)
        circle = {one.queue for one in by_themselves}
        queues = [target for target in self.reached(letter) if target.name not in circle]
        totals.dead_lettered += bool(queues)
        totals.dead_letters_lost += not queues
        for target in queues:
            due_ms = self.now_ms + target.settings.default_delay_ms
            self.add(target, letter, due_ms, deaths=deaths, first_death=first)


def held(queue: Queue, lease: message_pb2.Lease) -> Message | None:
    """The message, if the lease is its present one."""
    message = queue.messages.get(lease.sequence)
    return message if message and message.state == LEASED and message.token == lease.token else None


def is_full(queue: Queue, messages: int, size: int) -> bool:
    """True if so much more does not fit."""
    most, most_bytes = queue.settings.messages_max, queue.settings.bytes_max
    is_over = bool(most) and len(queue.messages) + messages > most
    return is_over or (bool(most_bytes) and queue.bytes + size > most_bytes)


def _wait_ms(settings: queues_pb2.QueueSettings, tries: int) -> int:
    if not settings.HasField("backoff"):
        return 0
    factors = {queues_pb2.BACKOFF_KIND_LINEAR: tries, queues_pb2.BACKOFF_KIND_EXPONENTIAL: 2 ** (tries - 1)}
    return min(settings.backoff.base_ms * factors.get(settings.backoff.kind, 1), settings.backoff.cap_ms or _YEARS_MS)


def _tell_deaths(headers: MutableMapping[str, str], first: message_pb2.Death, deaths: list[message_pb2.Death]) -> None:
    for which, death in (("first", first), ("last", deaths[0])):
        headers[f"x-{which}-death-queue"] = death.queue
        headers[f"x-{which}-death-reason"] = word(message_pb2.DeathReason, death.reason).replace("_", "-")
        headers[f"x-{which}-death-exchange"] = death.exchange
        headers.pop(f"x-{which}-death-explanation", None)
        if death.explanation:
            headers[f"x-{which}-death-explanation"] = death.explanation
    headers["x-death-count"] = str(sum(death.count for death in deaths))


Calls: TypeAlias = dict[str, Callable[[Broker, Any], Any]]
"""What answers calls, by their paths. Errors: `Refused`."""
