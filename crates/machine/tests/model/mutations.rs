//! The reference model's implementation of recall, reschedule, expire and redrive.

use std::cmp::Reverse;

use dwell_machine::{
    Filter, HistoryEvent, HistoryEventKind, MessageRecord, Mutate, MutateById, MutateMatching, Mutation,
    MutationOutcome, NotRedriven, RedriveMatching, Refusal, Reply, Reschedule, RevokeReason,
    limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, MUTATE_HANDLES_MAX},
};

use crate::model::conflicts::action_in;
use crate::model::publish::{earliest, expiry};
use crate::model::queues::lane_position;
use crate::model::reference::{Message, Place, Reference};

impl Reference {
    pub fn mutate(&mut self, mutate: &Mutate) -> Result<Reply, Refusal> {
        self.numbered(mutate.producer.as_ref(), true, |this| this.mutate_handles(mutate))
    }

    pub fn mutate_by_id(&mut self, mutate: &MutateById) -> Result<Reply, Refusal> {
        self.numbered(mutate.producer.as_ref(), true, |this| this.mutate_found(mutate))
    }

    /// Returns the recorded outcomes (acknowledged, expired and so on) of a queue's recently removed messages. The
    /// oldest outcomes are evicted in chunks of `ENDINGS_PER_ROW`.
    pub fn remembered(&self, queue: u64) -> &[(u64, String, MutationOutcome)] {
        let endings = self.endings.get(&queue).map_or(&[][..], Vec::as_slice);
        let newest_row = endings.len().saturating_sub(1) as u64 / ENDINGS_PER_ROW;
        let oldest_row = newest_row.saturating_sub(ENDINGS_KEPT_MIN / ENDINGS_PER_ROW);
        &endings[(oldest_row * ENDINGS_PER_ROW) as usize..]
    }

    fn mutate_handles(&mut self, mutate: &Mutate) -> Result<Reply, Refusal> {
        let queue = self.find(&mutate.queue)?;
        let mutation = mutate.mutation.ok_or(Refusal::NothingToDo)?;
        let mut outcomes = Vec::new();
        for &sequence in &mutate.sequences {
            let outcome = if sequence == 0 || sequence > self.last_sequence {
                MutationOutcome::Unknown
            } else if self.messages.get(&sequence).is_some_and(|message| message.queue == queue) {
                self.mutate_one(sequence, mutation, mutate.revoke)
            } else {
                let ending = self.remembered(queue).iter().rfind(|(ended, ..)| *ended == sequence);
                ending.map_or(MutationOutcome::Gone, |(.., end)| *end)
            };
            outcomes.push((sequence, outcome));
        }
        self.allow_wake(queue);
        Ok(Reply::Mutated { outcomes, has_more: false, duplicate: false })
    }

    fn mutate_found(&mut self, mutate: &MutateById) -> Result<Reply, Refusal> {
        let queue = self.find(&mutate.queue)?;
        let mutation = mutate.mutation.ok_or(Refusal::NothingToDo)?;
        let named = |message: &Message| message.record.content.message_id == mutate.message_id;
        let with_id = self.messages.iter().filter(|(_, message)| message.queue == queue && named(message));
        let sequences: Vec<u64> = with_id.map(|(sequence, _)| *sequence).filter(|at| *at > mutate.after).collect();
        let mut outcomes = Vec::new();
        for &sequence in sequences.iter().take(MUTATE_HANDLES_MAX) {
            // Reviving an earlier message may have replaced this one.
            if self.messages.contains_key(&sequence) {
                outcomes.push((sequence, self.mutate_one(sequence, mutation, mutate.revoke)));
            }
        }
        if matches!(mutation, Mutation::Recall(_)) && outcomes.iter().any(|it| it.1 != MutationOutcome::Leased) {
            self.finish(queue, &mutate.message_id, self.last_sequence + 1);
            let mut endings = self.endings[&queue].iter().enumerate().rev().take(self.remembered(queue).len());
            if endings
                .any(|(index, (_, id, _))| *id == mutate.message_id && self.lost_endings.contains(&(queue, index)))
            {
                outcomes
                    .iter_mut()
                    .filter(|it| it.1 == MutationOutcome::Done)
                    .for_each(|it| it.1 = MutationOutcome::Revoked);
            }
        }
        if outcomes.is_empty() {
            let remembered = self.remembered(queue).iter();
            let named = remembered.filter(|(ended, id, _)| *ended > mutate.after && *id == mutate.message_id);
            outcomes = named.rev().map(|(ended, _, end)| (*ended, *end)).collect();
            outcomes.sort_by_key(|(ended, _)| *ended);
            outcomes.dedup_by_key(|(ended, _)| *ended);
            let newest = outcomes.pop();
            outcomes.retain(|(_, end)| *end != MutationOutcome::Replaced);
            outcomes.extend(newest);
        }
        if outcomes.is_empty() {
            let has_forgotten = self.endings.get(&queue).is_some_and(|all| all.len() > self.remembered(queue).len());
            outcomes.push((0, if has_forgotten { MutationOutcome::Gone } else { MutationOutcome::Unknown }));
        }
        self.allow_wake(queue);
        Ok(Reply::Mutated { outcomes, has_more: sequences.len() > MUTATE_HANDLES_MAX, duplicate: false })
    }

    /// Runs a whole bulk mutation in one batch. The model does not count the examined messages.
    pub fn mutate_matching(&mut self, mutate: &MutateMatching) -> Result<Reply, Refusal> {
        let queue = self.find(&mutate.queue)?;
        let mutation = mutate.mutation.ok_or(Refusal::NothingToDo)?;
        let (mut mutated, mut revoked, mut leased, mut unchanged) = (0, 0, 0, 0);
        let mut not_redriven = NotRedriven::default();
        for sequence in self.matching(queue, &mutate.filter, matches!(mutation, Mutation::Recall(_))) {
            if !self.messages.contains_key(&sequence) {
                continue;
            }
            if self.is_already_due_then(sequence, mutation) {
                unchanged += 1;
                continue;
            }
            revoked += u64::from(match self.messages[&sequence].place {
                Place::Leased { .. } => mutate.revoke,
                _ => matches!(mutation, Mutation::Recall(_)) && self.messages[&sequence].lease_lost,
            });
            match self.mutate_one(sequence, mutation, mutate.revoke) {
                MutationOutcome::Leased => leased += 1,
                MutationOutcome::Replaced => not_redriven.superseded += 1,
                _ => mutated += 1,
            }
        }
        self.allow_wake(queue);

        Ok(Reply::MutatedMatching { examined: 0, mutated, revoked, leased, unchanged, not_redriven, next: None })
    }

    /// Returns the queue's messages that match `filter`, in processing order.
    fn matching(&self, queue: u64, filter: &Filter, is_recall: bool) -> Vec<u64> {
        let of_queue = self.messages.iter().filter(|(_, message)| message.queue == queue);
        let in_scope = of_queue.filter(|(_, message)| !message.is_retained() || filter.retained || is_recall);
        let matching = in_scope.filter(|(_, message)| matches(filter, message));
        let mut sequences: Vec<u64> = matching.map(|(sequence, _)| *sequence).collect();
        sequences.sort_by_key(|sequence| self.walk_position(*sequence));
        sequences
    }

    /// Runs a whole redrive in one batch.
    pub fn redrive_matching(&mut self, redrive: &RedriveMatching) -> Result<Reply, Refusal> {
        let queue = self.find(&redrive.queue)?;
        let to = if redrive.to.is_empty() { None } else { Some(self.find(&redrive.to)?) };
        let (mut mutated, mut leased, mut not_redriven) = (0, 0, NotRedriven::default());
        for sequence in self.matching(queue, &redrive.filter, false) {
            let Some(message) = self.messages.get(&sequence) else { continue };
            let origin = message.record.deaths.first().map(|death| self.find(&death.queue).ok());
            let is_retained = matches!(message.place, Place::Retained(Some(_)));
            match to.or(is_retained.then_some(queue)).map(Some).or(origin) {
                _ if matches!(message.place, Place::Leased { .. }) => leased += 1,
                _ if self.is_expired(sequence) => {}
                None => not_redriven.without_origin += 1,
                Some(None) => not_redriven.queue_missing += 1,
                Some(Some(target)) if target == queue && !is_retained => not_redriven.without_origin += 1,
                Some(Some(target)) => {
                    mutated += u64::from(self.redrive(sequence, target, to.is_none(), &mut not_redriven))
                }
            }
        }
        self.allow_wake(queue);
        Ok(Reply::MutatedMatching { examined: 0, mutated, revoked: 0, leased, unchanged: 0, not_redriven, next: None })
    }

    /// Moves a message to the queue `target`. Returns whether it has moved. If `goes_back` is set, the message
    /// is returning to its source queue, so its earlier exchange and routing key are restored.
    fn redrive(&mut self, sequence: u64, target: u64, goes_back: bool, not_redriven: &mut NotRedriven) -> bool {
        let Message { record, queue, due_at_ms, first_death, .. } = self.messages[&sequence].clone();
        let is_retained = self.messages[&sequence].is_retained();
        let (published_expiry_ms, published_ttl_ms) =
            if is_retained { (0, 0) } else { (record.published_expiry_ms, record.published_ttl_ms) };
        let is_unique = self.unique.contains(&sequence) && self.known(target, &record.dedupe_id).is_none();
        let lineage = self.lineage(sequence, &self.messages[&sequence]);
        if self.is_superseded(
            target,
            &MessageRecord { content: record.content.clone(), deaths: record.deaths.clone(), ..lineage.clone() },
        ) {
            self.remove_replaced(sequence);
            not_redriven.superseded += 1;
            return false;
        }
        let has_room = target == queue || self.fits(target, self.room_for_record(&record));
        if !has_room {
            not_redriven.queue_full += 1;
            return false;
        }
        self.totals(queue).redriven += 1;
        self.inherits_lost_lease = self.remove_message(sequence, HistoryEventKind::Redriven.into()).lease_lost;
        let settings = self.queue(target).settings.clone();
        let due_at_ms = due_at_ms.max(self.now_ms);
        let mut deaths = record.deaths;
        deaths.iter_mut().take(1).for_each(|death| death.redriven = true);
        let came_by = deaths.first().filter(|death| goes_back && !death.exchange.is_empty());
        let came_by = came_by.map(|death| (death.exchange.clone(), death.routing_key.clone()));
        let ((exchange, routing_key), additional_keys) = match target == queue {
            true => ((record.exchange, record.routing_key), record.additional_keys),
            false => (came_by.unwrap_or_default(), Vec::new()),
        };
        let ttl_ms = earliest([published_ttl_ms, settings.message_ttl_ms]);
        if is_unique {
            self.unique.insert(self.last_sequence + 1);
            self.dedupe.insert((target, record.dedupe_id.clone()), (self.last_sequence + 1, None));
        }
        let moved = MessageRecord {
            content: record.content,
            priority: record.priority.min(settings.priority_max.unwrap_or(255)),
            published_at_ms: self.now_ms,
            due_at_ms,
            expires_at_ms: expiry(due_at_ms, ttl_ms, published_expiry_ms),
            exchange,
            routing_key,
            group: record.group,
            ttl_ms,
            published_ttl_ms,
            published_expiry_ms,
            shared_body: 0,
            deaths,
            dedupe_id: if is_unique { record.dedupe_id } else { String::new() },
            additional_keys,
            ..lineage
        };
        let on_conflict = action_in(&moved, target);
        let next = self.last_sequence + 1;
        let is_stored = self.admit_or_replace(target, moved, on_conflict, first_death).0 == next;
        not_redriven.superseded += u64::from(!is_stored);
        is_stored
    }

    /// Returns a message's sort key for browsing and bulk operations.
    pub fn walk_position(&self, sequence: u64) -> (u8, Reverse<u32>, u64, u64) {
        let message = &self.messages[&sequence];
        let (priority, due_at_ms, rank) = lane_position(sequence, message);
        match message.place {
            Place::Scheduled => (0, Reverse(0), due_at_ms, rank),
            Place::Ready => (1, priority, due_at_ms, rank),
            Place::Leased { .. } => (2, Reverse(0), 0, sequence),
            Place::Retained(_) => (3, Reverse(0), 0, sequence),
        }
    }

    /// Returns whether a bulk reschedule would leave the message unchanged.
    fn is_already_due_then(&self, sequence: u64, mutation: Mutation) -> bool {
        let Mutation::Reschedule(new) = mutation else { return false };
        let due_ms = if new.due_at_ms == 0 { self.now_ms + new.delay_ms } else { new.due_at_ms };
        let message = &self.messages[&sequence];
        match message.place {
            Place::Scheduled if !message.record.group.is_empty() && message.due_at_ms <= self.now_ms => {
                due_ms <= self.now_ms
            }
            Place::Scheduled => message.due_at_ms == due_ms,
            Place::Ready => due_ms <= self.now_ms,
            Place::Leased { .. } | Place::Retained(_) => false,
        }
    }

    fn mutate_one(&mut self, sequence: u64, mutation: Mutation, revoke: bool) -> MutationOutcome {
        let Message { queue, place, .. } = self.messages[&sequence];
        let is_leased = matches!(place, Place::Leased { .. });
        if is_leased && !revoke {
            return MutationOutcome::Leased;
        }
        let mut is_revocation = is_leased;
        self.totals(queue).revoked += u64::from(is_revocation);
        self.message(sequence).lease_lost |= is_revocation;
        if matches!(mutation, Mutation::Recall(_)) {
            is_revocation = self.messages[&sequence].lease_lost;
        } else if is_revocation {
            self.record_event(sequence, self.attempt_event(sequence, HistoryEventKind::Revoked, ""));
        }
        match mutation {
            Mutation::Recall(_) => {
                self.notify_revoked(sequence, RevokeReason::Recalled);
                let end = if is_revocation { HistoryEventKind::Revoked } else { HistoryEventKind::Recalled };
                self.remove_message(sequence, end.into());
                self.totals(queue).recalled += 1;
            }
            Mutation::ExpireNow(_) => {
                self.notify_revoked(sequence, RevokeReason::Expired);
                self.expire(sequence);
            }
            Mutation::Reschedule(new) if !is_leased && !self.revive(sequence, new) => {
                return MutationOutcome::Replaced;
            }
            Mutation::Reschedule(new) => {
                self.notify_revoked(sequence, RevokeReason::Rescheduled);
                self.reschedule(sequence, new);
            }
        }
        if is_revocation { MutationOutcome::Revoked } else { MutationOutcome::Done }
    }

    pub fn reschedule(&mut self, sequence: u64, new: Reschedule) {
        if let Some(successor) = self.release_successor(sequence) {
            return self.yield_to(sequence, successor);
        }
        let message @ Message { queue, record, .. } = &self.messages[&sequence];
        if message.is_retained() && self.unique.contains(&sequence) && self.known(*queue, &record.dedupe_id).is_none() {
            self.dedupe.insert((*queue, record.dedupe_id.clone()), (sequence, None));
        }
        let now_ms = self.now_ms;
        let due_ms = match new.due_at_ms {
            0 => now_ms + new.delay_ms,
            due_at_ms => due_at_ms.max(now_ms),
        };
        if self.messages[&sequence].place != Place::Scheduled || due_ms > self.messages[&sequence].due_at_ms {
            self.release_group(sequence);
        }
        let message = self.message(sequence);
        if message.is_retained() {
            (message.delivery_count, message.requeued, message.alone, message.debounced_since_ms) = (0, 0, false, 0);
        }
        message.due_at_ms = due_ms;
        message.expires_at_ms = expiry(message.due_at_ms, message.record.ttl_ms, message.record.published_expiry_ms);
        message.place = Place::Scheduled;
        let event = HistoryEvent { due_at_ms: message.due_at_ms, ..HistoryEventKind::Rescheduled.into() };
        self.record_event(sequence, event);
        if self.is_expired(sequence) {
            self.expire(sequence);
        } else if self.messages[&sequence].due_at_ms <= now_ms {
            match self.messages[&sequence].routes_due {
                true => self.leave_holding_queue(sequence),
                false if self.follows_release(sequence) => {}
                false => self.become_ready(sequence),
            }
        }
    }
}

/// Returns whether `message` matches `filter`.
pub fn matches(filter: &Filter, message: &Message) -> bool {
    let any_state = !filter.scheduled && !filter.ready && !filter.leased && !filter.retained;
    let state = match message.place {
        Place::Scheduled => filter.scheduled,
        Place::Ready => filter.ready,
        Place::Leased { .. } => filter.leased,
        Place::Retained(_) => filter.retained,
    };
    let headers = &message.record.content.headers;
    (any_state || state)
        && filter.headers.iter().all(|(name, value)| headers.get(name) == Some(value))
        && filter.absent_headers.iter().all(|name| !headers.contains_key(name))
        && (filter.due_from_ms == 0 || message.due_at_ms >= filter.due_from_ms)
        && (filter.due_before_ms == 0 || message.due_at_ms < filter.due_before_ms)
        && (filter.priority_min..=filter.priority_max.unwrap_or(255)).contains(&message.record.priority)
}
