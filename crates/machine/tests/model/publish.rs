//! The reference model's implementation of publishing: producers, deduplication, overflow and transactions.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{
    ConflictResult, Content, Death, DeathReason, HistoryEvent, HistoryEventKind, MessageRecord, OriginalState,
    Overflow, ProducerSequence, Publish, PublishMessage, PublishResult, QueueKind, Refusal, Reply, RoutedCopy,
    Transact,
    limits::{DEDUPE_ENTRIES_MAX, DEDUPE_WINDOW_MS_DEFAULT, OVERFLOW_STEP_MAX, PRODUCER_WINDOW},
};

use crate::model::dead_letters::is_dead_letter;
use crate::model::reference::{Message, Place, Queue, Reference};

/// Whether a full queue may reject a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    IfItFits,
    InAnyCase,
}

/// The space that messages need in a queue.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    pub messages: u64,
    pub bytes: u64,
    pub body_bytes: usize,
}

impl std::ops::AddAssign for Room {
    fn add_assign(&mut self, other: Room) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.body_bytes += other.body_bytes;
    }
}

impl Reference {
    pub fn publish(&mut self, publish: &Publish) -> Result<Reply, Refusal> {
        self.numbered(publish.producer.as_ref(), false, |this| {
            let routes = this.routes(&publish.messages)?;
            Ok(this.store_all(&publish.messages, &routes, Admission::IfItFits))
        })
    }

    pub fn transact(&mut self, transact: &Transact) -> Result<Reply, Refusal> {
        let publish = &transact.publish;
        self.numbered(publish.producer.as_ref(), false, |this| {
            let acknowledged = this.check_acks(transact)?;
            let routes = this.routes(&publish.messages)?;
            this.check_capacity(&publish.messages, &routes, &acknowledged)?;
            for (message, targets) in publish.messages.iter().zip(&routes) {
                let conflicts = |queue: &u64| {
                    this.known(*queue, &message.dedupe_id).is_none() && this.growth(*queue, message).is_some()
                };
                let queues: Vec<u64> = targets.iter().copied().filter(conflicts).collect();
                this.suspended.extend(queues);
            }
            for ack in &transact.acks {
                this.ack(ack)?;
            }
            let reply = this.store_all(&publish.messages, &routes, Admission::InAnyCase);
            this.turns_ended.append(&mut this.suspended);
            Ok(reply)
        })
    }

    /// Runs `act` at most once per producer sequence number. A retry returns the original outcome.
    pub fn numbered(
        &mut self,
        producer: Option<&ProducerSequence>,
        is_mutation: bool,
        act: impl FnOnce(&mut Self) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        let Some(ProducerSequence { producer_id, sequence: got, digest, position, .. }) = producer.cloned() else {
            return act(self);
        };
        let none = Vec::new();
        let outcomes = self.producers.get(&producer_id).map_or(&none, |producer| &producer.outcomes);
        let expected = outcomes.len() as u64 + 1;
        let oldest = expected.saturating_sub(PRODUCER_WINDOW).max(1);
        if got > expected {
            return Err(Refusal::SequenceGap { producer_id, expected, got });
        }
        if got < oldest {
            return Err(Refusal::SequenceTooOld { producer_id, oldest, got });
        }
        if got < expected {
            let (first_digest, outcome) = outcomes[got as usize - 1].clone();
            let is_of_the_other_kind = match outcome {
                Reply::Published { .. } => is_mutation,
                Reply::Mutated { .. } => !is_mutation,
                _ => false,
            };
            if is_of_the_other_kind || first_digest != 0 && digest != 0 && first_digest != digest {
                return Err(Refusal::SequenceReused { producer_id, sequence: got });
            }
            return match outcome {
                Reply::Published { results, .. } => {
                    let results = results.into_iter().map(|result| self.with_current_states(result)).collect();
                    Ok(Reply::Published { results, due_times_ms: Vec::new(), duplicate: true })
                }
                Reply::Mutated { outcomes, held, has_more, .. } => {
                    Ok(Reply::Mutated { outcomes, held, due_at_ms: 0, has_more, duplicate: true })
                }
                refused => Ok(refused),
            };
        }
        let outcome = act(self).unwrap_or_else(Reply::Refused);
        let now_ms = self.now_ms;
        let producer = self.producers.entry(producer_id).or_default();
        producer.outcomes.push((digest, outcome.clone()));
        producer.last_seen_ms = now_ms;
        producer.is_durable |= !position.is_empty();
        if !position.is_empty() && !matches!(outcome, Reply::Refused(_)) {
            producer.position = position;
        }
        Ok(outcome)
    }

    /// Updates each duplicate in `result` with the current state of its original message.
    fn with_current_states(&self, result: PublishResult) -> PublishResult {
        let PublishResult::Routed(copies) = result else { return result };
        let copies = copies.into_iter().map(|copy| {
            let queue = self.find(&copy.queue).ok();
            let first = copy.first.map(|_| self.original_state(queue, copy.sequence));
            RoutedCopy { first, ..copy }
        });
        PublishResult::Routed(copies.collect())
    }

    fn original_state(&self, queue: Option<u64>, sequence: u64) -> OriginalState {
        let message = self.messages.get(&sequence).filter(|message| Some(message.queue) == queue);
        match message.map(|message| message.place) {
            Some(Place::Scheduled) => OriginalState::Scheduled,
            Some(Place::Ready) => OriginalState::Ready,
            Some(Place::Leased { .. }) => OriginalState::Leased,
            Some(Place::Retained(_) | Place::Failed { .. }) | None => OriginalState::Gone,
        }
    }

    fn store_all(&mut self, messages: &[PublishMessage], routes: &[BTreeSet<u64>], admission: Admission) -> Reply {
        let stored = messages.iter().zip(routes).map(|(message, targets)| self.store(message, targets, admission));
        Reply::Published { results: stored.collect(), due_times_ms: Vec::new(), duplicate: false }
    }

    /// Publishes a schedule's message when the schedule fires.
    pub fn publish_own(&mut self, message: &PublishMessage) -> Result<PublishResult, Refusal> {
        let routes = self.routes(std::slice::from_ref(message))?;
        Ok(self.store(message, &routes[0], Admission::IfItFits))
    }

    fn store(&mut self, message: &PublishMessage, targets: &BTreeSet<u64>, admission: Admission) -> PublishResult {
        // An earlier message of the same request may still be on its way out of a delayed exchange.
        if message.on_conflict.is_some() && self.deaths.iter().any(|dead| dead.reason.is_none()) {
            self.process_deaths();
        }
        let held = self.held_original(message).map(|queue| BTreeSet::from([queue]));
        let targets = held.as_ref().unwrap_or(targets);
        if targets.is_empty() {
            return PublishResult::Unroutable;
        }
        let rejected_by = |this: &mut Self, queue: u64| {
            this.totals(queue).refused += 1;
            this.record_activity(queue);
            PublishResult::Rejected { queue: this.queue(queue).name.clone() }
        };
        let mut known = BTreeMap::new();
        for &queue in targets {
            if let Some(first) = self.known(queue, &message.dedupe_id) {
                self.totals(queue).deduplicated += 1;
                self.record_activity(queue);
                known.insert(queue, first);
            } else if self.is_memory_full(queue, message) {
                return rejected_by(self, queue);
            }
        }
        if admission == Admission::IfItFits && !message.independent {
            let mut new_targets = targets.iter().filter(|queue| !known.contains_key(queue));
            if let Some(&queue) = new_targets.find(|queue| self.rejects_without_evicting(**queue, message)) {
                return rejected_by(self, queue);
            }
        }
        let mut rejected = None;
        let mut full = BTreeSet::new();
        for &queue in targets.iter().filter(|queue| !known.contains_key(queue)) {
            let fits = match self.growth(queue, message) {
                Some(growth) => self.has_room(queue, growth, (0, 0)),
                None if admission == Admission::IfItFits => {
                    let is_accepted = !self.rejects_without_evicting(queue, message);
                    if is_accepted {
                        self.evict_for(queue, self.room_for(&message.content), message.priority);
                    }
                    is_accepted
                }
                None => self.reserve_capacity(queue, &message.content, message.priority),
            };
            if !fits && admission == Admission::IfItFits {
                let result = rejected_by(self, queue);
                if !message.independent {
                    return result;
                }
                rejected = Some(result);
                full.insert(queue);
            }
        }
        let mut copies = Vec::new();
        for &queue in targets.difference(&full) {
            let name = self.queue(queue).name.clone();
            let copy = match known.get(&queue) {
                Some(&sequence) => {
                    RoutedCopy { queue: name, sequence, first: Some(OriginalState::Gone), conflict: None }
                }
                None => {
                    let (sequence, conflict) = self.store_copy(message, queue);
                    RoutedCopy { queue: name, sequence, first: None, conflict }
                }
            };
            copies.push(copy);
        }
        // For duplicates, look up the original message's state last, because storing the message in another queue may
        // have caused the original to be evicted.
        for copy in copies.iter_mut().filter(|copy| copy.first.is_some()) {
            copy.first = Some(self.original_state(self.find(&copy.queue).ok(), copy.sequence));
        }
        if let Some(rejected) = rejected {
            return rejected;
        }
        match copies.as_slice() {
            [RoutedCopy { sequence, first: None, conflict: None, .. }]
                if message.exchange.is_empty() && message.routing_override.is_none() =>
            {
                PublishResult::Stored { sequence: *sequence }
            }
            _ => PublishResult::Routed(copies),
        }
    }

    /// Returns the exchange's holding queue if it has a message that this one duplicates or conflicts with.
    fn held_original(&self, message: &PublishMessage) -> Option<u64> {
        let queue = self.find(&format!("{}@delayed", message.exchange)).ok()?;
        let has_original = self.known(queue, &message.dedupe_id).is_some() || self.growth(queue, message).is_some();
        (has_original && self.exchanges.get(&message.exchange)?.routes_when_due).then_some(queue)
    }

    /// Returns the sequence number of the original message with this `dedupe_id`, if the queue still tracks the ID.
    pub fn known(&self, queue: u64, dedupe_id: &str) -> Option<u64> {
        let (first, until_ms) = self.dedupe.get(&(queue, dedupe_id.to_owned()))?;
        until_ms.is_none_or(|until_ms| until_ms > self.now_ms).then_some(*first)
    }

    fn is_memory_full(&self, queue: u64, message: &PublishMessage) -> bool {
        let remembered = self.dedupe.keys().filter(|(of, _)| *of == queue).count() as u64;
        !message.dedupe_id.is_empty() && remembered >= DEDUPE_ENTRIES_MAX
    }

    fn store_copy(&mut self, message: &PublishMessage, queue: u64) -> (u64, Option<ConflictResult>) {
        let now_ms = self.now_ms;
        let settings = self.queue(queue).settings.clone();
        let due_at_ms = match message {
            PublishMessage { due_at_ms: 1.., .. } => message.due_at_ms.max(now_ms),
            PublishMessage { delay_ms: 1.., .. } => now_ms + message.delay_ms,
            PublishMessage { immediate: true, .. } => now_ms,
            _ => now_ms + settings.default_delay_ms,
        };
        let (exchange, routing_key) = match message.exchange.as_str() {
            "" => (String::new(), String::new()),
            exchange => (exchange.to_owned(), message.routing_key.clone()),
        };
        let ttl_ms = earliest([message.ttl_ms, settings.message_ttl_ms]);
        let keeps_keys = !exchange.is_empty();
        let record = MessageRecord {
            content: message.content.clone(),
            priority: message.priority.min(settings.priority_max.unwrap_or(255)),
            published_at_ms: now_ms,
            due_at_ms,
            expires_at_ms: expiry(due_at_ms, ttl_ms, message.expires_at_ms),
            exchange,
            routing_key,
            group: message.group.clone(),
            ttl_ms,
            published_ttl_ms: message.ttl_ms,
            moved_from: None,
            published_expiry_ms: message.expires_at_ms,
            shared_body: 0,
            deaths: Vec::new(),
            dedupe_id: message.dedupe_id.clone(),
            additional_keys: message
                .routing_override
                .iter()
                .filter(|_| keeps_keys)
                .flat_map(|routing_override| routing_override.additional_keys.clone())
                .collect(),
            ..MessageRecord::default()
        };
        let sequence = self.last_sequence + 1;
        if !message.dedupe_id.is_empty() {
            let window_ms = match settings.dedupe_window_ms {
                0 => DEDUPE_WINDOW_MS_DEFAULT,
                window_ms => window_ms,
            };
            self.unique.extend(message.unique.then_some(sequence));
            let until_ms = (!message.unique).then_some(now_ms + window_ms);
            self.dedupe.insert((queue, message.dedupe_id.clone()), (sequence, until_ms));
        }
        self.admit_or_replace(queue, record, message.on_conflict, None)
    }

    /// Adds a message to a queue and returns the message's sequence number.
    pub fn admit(&mut self, queue: u64, mut record: MessageRecord, first_death: Option<Death>) -> u64 {
        record.is_tracked = (record.is_tracked || self.is_holding(queue)) && !record.content.message_id.is_empty();
        self.last_sequence += 1;
        let sequence = self.last_sequence;
        self.totals(queue).published += 1;
        self.record_activity(queue);
        let due_at_ms = record.due_at_ms;
        let expires_at_ms = record.expires_at_ms;
        let place = Place::Scheduled;
        let delivery_count = 0;
        let requeued = 0;
        let alone = false;
        let size = self.room_for_record(&record).bytes;
        let message = Message {
            queue,
            size,
            rank: sequence - record.rank_offset,
            is_dead_letter: is_dead_letter(&record, &self.queue(queue).name),
            record,
            due_at_ms,
            expires_at_ms,
            delivery_count,
            requeued,
            alone,
            exposure: std::mem::take(&mut self.inherited_exposure),
            is_shared: false,
            debounced_since_ms: 0,
            place,
            first_death,
            routes_due: self.is_holding(queue),
            successor: None,
            error: String::new(),
        };
        self.messages.insert(sequence, message);
        self.record_event(sequence, HistoryEvent { due_at_ms, ..HistoryEventKind::Published.into() });
        if self.is_expired(sequence) {
            self.expire_on_arrival(sequence);
        } else if due_at_ms <= self.now_ms && self.is_holding(queue) {
            self.leave_holding_queue(sequence);
        } else if due_at_ms <= self.now_ms && !self.follows_release(sequence) {
            self.become_ready(sequence);
            self.dispatch_arrival(queue, sequence);
        }
        sequence
    }

    pub fn is_holding(&self, queue: u64) -> bool {
        self.queue(queue).kind == QueueKind::Holding
    }

    pub fn fits(&self, queue: u64, needed: Room) -> bool {
        self.has_room(queue, needed, (0, 0))
    }

    pub fn room_for(&self, content: &Content) -> Room {
        Room { messages: 1, bytes: self.size_of(content), body_bytes: content.body.len() }
    }

    /// Returns the room that a stored message needs, including the errors in its dead-letter history.
    pub fn room_for_record(&self, record: &MessageRecord) -> Room {
        let room = self.room_for(&record.content);
        Room { bytes: room.bytes + record.deaths.iter().map(|death| death.error.len() as u64).sum::<u64>(), ..room }
    }

    /// Returns whether a queue has the needed room after the given leased messages and bytes have been removed.
    fn has_room(&self, queue: u64, needed: Room, (messages_gone, bytes_gone): (u64, u64)) -> bool {
        let settings = &self.queue(queue).settings;
        let (messages, bytes) = self.load(queue);
        let messages = if settings.limits_ready { messages } else { messages - messages_gone };
        let has_too_many = needed.messages > 0 && (1..messages + needed.messages).contains(&settings.messages_max);
        let is_too_large = (1..bytes - bytes_gone + needed.bytes).contains(&settings.bytes_max)
            || self.has_too_much_ready(queue, needed.body_bytes);
        needed == Room::default() || !has_too_many && !is_too_large
    }

    /// Applies the queue's overflow policy to make room for a new message, and returns whether the message fits. Evicts
    /// nothing if the message is too large even for an empty queue.
    pub fn reserve_capacity(&mut self, queue: u64, content: &Content, priority: u32) -> bool {
        !self.can_never_fit(queue, content) && self.evict_for(queue, self.room_for(content), priority)
    }

    fn can_never_fit(&self, queue: u64, content: &Content) -> bool {
        let settings = &self.queue(queue).settings;
        (1..self.size_of(content)).contains(&settings.bytes_max)
            || (1..content.body.len() as u64).contains(&settings.ready_bytes_max)
    }

    fn rejects_without_evicting(&self, queue: u64, message: &PublishMessage) -> bool {
        if let Some(growth) = self.growth(queue, message) {
            return !self.has_room(queue, growth, (0, 0));
        }
        if self.can_never_fit(queue, &message.content) {
            return true;
        }
        if self.fits(queue, self.room_for(&message.content)) {
            return false;
        }
        // Evict from a copy. The queue accepts the message if that leaves it within each limit, or no fuller than it was.
        let mut trial = self.clone();
        trial.evict_for(queue, self.room_for(&message.content), message.priority);
        let settings = &self.queue(queue).settings;
        let added = self.room_for(&message.content);
        let exceeds = |before: u64, after: u64, limit: u64| limit != 0 && after > before.max(limit);
        trial.load(queue).0 == self.load(queue).0
            || exceeds(self.load(queue).1, trial.load(queue).1 + added.bytes, settings.bytes_max)
            || exceeds(
                self.ready_bytes(queue),
                trial.ready_bytes(queue) + added.body_bytes as u64,
                settings.ready_bytes_max,
            )
    }

    /// Applies the queue's overflow policy to make room for a new message, and returns whether the message fits. Unlike
    /// `reserve_capacity`, this evicts messages even if the new message can never fit.
    pub fn evict_for(&mut self, queue: u64, needed: Room, priority: u32) -> bool {
        let settings = self.queue(queue).settings.clone();
        let priority = priority.min(settings.priority_max.unwrap_or(255));
        if settings.overflow() == Overflow::Reject {
            return self.fits(queue, needed);
        }
        for _ in 0..OVERFLOW_STEP_MAX {
            if self.fits(queue, needed) {
                return true;
            }
            let ready = self.messages.iter().filter(|(_, it)| it.queue == queue && it.place == Place::Ready);
            let first = ready.min_by_key(|(at, it)| (it.record.priority, self.walk_position(**at))).map(|(at, _)| *at);
            let Some(victim) = first.filter(|victim| self.messages[victim].record.priority <= priority) else {
                return false;
            };
            self.totals(queue).overflowed += 1;
            if settings.overflow() == Overflow::DeadLetterHead {
                self.die(victim, DeathReason::Overflow);
            } else {
                self.remove_message(victim, HistoryEventKind::Evicted.into());
            }
        }
        self.fits(queue, needed)
    }

    /// Checks that all leases acknowledged by a transaction are still valid. Returns the number of messages and bytes
    /// that the transaction removes from each queue.
    fn check_acks(&self, transact: &Transact) -> Result<BTreeMap<u64, (u64, u64)>, Refusal> {
        let mut named = BTreeSet::new();
        let mut taken: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for ack in &transact.acks {
            let queue = self.find(&ack.queue)?;
            for lease in &ack.leases {
                if !self.is_held(queue, *lease) || !named.insert(lease.sequence) {
                    return Err(Refusal::LeaseLost { queue: ack.queue.clone(), sequence: lease.sequence });
                }
                let (messages, bytes) = taken.entry(queue).or_default();
                *messages += 1;
                *bytes += self.messages[&lease.sequence].size;
            }
        }
        Ok(taken)
    }

    /// Checks that queues with the reject policy have room for all of a transaction's messages.
    fn check_capacity(
        &self,
        messages: &[PublishMessage],
        routes: &[BTreeSet<u64>],
        acknowledged: &BTreeMap<u64, (u64, u64)>,
    ) -> Result<(), Refusal> {
        for queue in routes.iter().flatten().copied().collect::<BTreeSet<u64>>() {
            let Queue { name, settings, .. } = self.queue(queue);
            let comes = |message: &PublishMessage, targets: &BTreeSet<u64>| {
                targets.contains(&queue) && self.known(queue, &message.dedupe_id).is_none()
            };
            let coming = messages.iter().zip(routes).filter(|(message, targets)| comes(message, targets));
            let mut needed = Room::default();
            for (message, _) in coming {
                needed += self.growth(queue, message).unwrap_or_else(|| self.room_for(&message.content));
            }
            let gone = acknowledged.get(&queue).copied().unwrap_or_default();
            if settings.overflow() == Overflow::Reject && !self.has_room(queue, needed, gone) {
                return Err(Refusal::QueueFull { queue: name.clone() });
            }
        }
        Ok(())
    }
}

/// Returns the earlier of two timestamps, treating 0 as unset. Returns 0 if both are unset.
pub fn earliest(times_ms: [u64; 2]) -> u64 {
    times_ms.into_iter().filter(|time_ms| *time_ms != 0).min().unwrap_or(0)
}

/// Returns a message's expiry time, or 0 if it never expires.
pub fn expiry(due_at_ms: u64, ttl_ms: u64, expires_at_ms: u64) -> u64 {
    earliest([if ttl_ms == 0 { 0 } else { due_at_ms + ttl_ms }, expires_at_ms])
}
