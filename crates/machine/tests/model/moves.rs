//! The reference model's implementation of retries and moves.

use std::collections::BTreeMap;

use dwell_machine::{Death, DeathReason, HistoryEventKind, MessageRecord, MovedFrom, Overflow, Reschedule};

use crate::model::conflicts::action_in;
use crate::model::mutations::Skip;
use crate::model::publish::{Room, earliest, expiry};
use crate::model::reference::{Message, Place, Reference, replaces_in};

/// The effects of the earlier messages of a request.
#[derive(Default)]
pub struct Reserved {
    rooms: BTreeMap<u64, Room>,
    /// The newest version that arrives, by queue and message ID.
    versions: BTreeMap<(u64, String), u64>,
}

impl Reference {
    /// Returns the queue in which a failed job has failed.
    pub fn origin(&self, sequence: u64) -> Result<u64, Skip> {
        let message = &self.messages[&sequence];
        let is_on_its_way = matches!(message.place, Place::Retained(Some(reason)) if message.is_passed_on(reason));
        if message.is_parked() && !is_on_its_way {
            return Ok(message.queue);
        }
        let name = &failure(&message.record.deaths).expect("a dead letter has a death").queue;
        self.find(name).map_err(|_| Skip::QueueMissing(name.clone()))
    }

    /// Checks that a message could run in `target`, and adds it to `reserved`.
    pub fn check_arrival(&self, sequence: u64, target: u64, reserved: &mut Reserved) -> Result<(), Skip> {
        let message = &self.messages[&sequence];
        let record = self.departing(sequence, target);
        if self.is_late(sequence, &record) {
            return Err(Skip::Expired);
        }
        let id = (target, record.content.message_id.clone());
        let yields_to = |earlier: &u64| *earlier > record.version || !replaces_in(&record, target);
        if self.is_superseded(target, &record)
            || self.is_kept_out(target, &record)
            || action_in(&record, target).is_some() && reserved.versions.get(&id).is_some_and(yields_to)
            || message.is_failed_job() && self.has_failed_replacement(message.queue, &record, target)
        {
            return Err(Skip::Superseded);
        }
        // A retained message already counts toward the limits of its own queue, unless that evicts.
        let rejects = self.queue(target).settings.overflow() == Overflow::Reject;
        if !(target == message.queue && message.is_retained() && rejects) {
            let room = reserved.rooms.entry(target).or_default();
            *room += self.room_for_record(&record);
            if !self.fits(target, *room) {
                return Err(Skip::QueueFull(self.queue(target).name.clone()));
            }
        }
        let newest = reserved.versions.entry(id).or_default();
        *newest = record.version.max(*newest);
        Ok(())
    }

    /// Returns whether `queue` keeps a newer failed job that could still replace `record` in `target`.
    fn has_failed_replacement(&self, queue: u64, record: &MessageRecord, target: u64) -> bool {
        let has_died_there = record.deaths.iter().any(|death| death.queue == self.queue(target).name);
        let is_versioned = record.deaths.is_empty() || has_died_there || action_in(record, target).is_some();
        let mut failed = self.messages.iter().filter(|(_, it)| it.queue == queue && it.is_failed_job());
        is_versioned
            && failed.any(|(sequence, _)| {
                let other = self.departing(*sequence, target);
                other.content.message_id == record.content.message_id
                    && other.version > record.version
                    && replaces_in(&other, target)
                    && !self.is_late(*sequence, &other)
            })
    }

    fn is_late(&self, sequence: u64, departing: &MessageRecord) -> bool {
        self.is_expired(sequence) || (1..=self.now_ms).contains(&departing.published_expiry_ms)
    }

    /// Returns a message's record as it leaves for `target`. A dead letter has the deadline again with which it failed.
    fn departing(&self, sequence: u64, target: u64) -> MessageRecord {
        let message = &self.messages[&sequence];
        let MessageRecord { version, conflict_queue, .. } = self.lineage(sequence, message);
        let mut record = MessageRecord { version, conflict_queue, ..message.record.clone() };
        if let Some(from) = message.record.moved_from.as_ref().filter(|_| message.is_dead_letter)
            && target != message.queue
        {
            record.published_ttl_ms = from.ttl_ms;
            record.published_expiry_ms = from.expires_at_ms;
        }
        record
    }

    /// Makes a failed job run again in `origin`.
    pub fn retry(&mut self, sequence: u64, origin: u64) {
        if origin != self.messages[&sequence].queue {
            let now_ms = self.now_ms;
            let message = self.message(sequence);
            if failure(&message.record.deaths).is_none_or(|death| death.reason() != DeathReason::Overflow) {
                message.due_at_ms = now_ms;
            }
            return self.move_to(sequence, origin);
        }
        let queue_ttl_ms = self.queue(origin).settings.message_ttl_ms;
        let record = &mut self.message(sequence).record;
        record.ttl_ms = earliest([record.published_ttl_ms, queue_ttl_ms]);
        let now = Reschedule::default();
        assert!(self.revive(sequence, now), "a superseded job must not be retried");
        self.reschedule(sequence, now);
    }

    pub fn move_to(&mut self, sequence: u64, target: u64) {
        let record = self.departing(sequence, target);
        let is_unique = self.unique.contains(&sequence) && self.known(target, &record.dedupe_id).is_none();
        // The message lives on, so its queue must remember that it has finished this version.
        self.message(sequence).record.is_tracked = true;
        let old = self.remove_message(sequence, HistoryEventKind::Moved.into());
        self.totals(old.queue).moved += 1;
        let queue = self.queue(target);
        let due_at_ms = old.due_at_ms.max(self.now_ms);
        let ttl_ms = earliest([record.published_ttl_ms, queue.settings.message_ttl_ms]);
        let mut deaths = record.deaths.clone();
        deaths.iter_mut().take(1).for_each(|death| death.moved = true);
        // A message that returns to the queue in which it failed has its former exchange and routing key again.
        let came_by = failure(&deaths).filter(|death| death.queue == queue.name && !death.exchange.is_empty());
        let (exchange, routing_key) =
            came_by.map(|death| (death.exchange.clone(), death.routing_key.clone())).unwrap_or_default();
        let moved = MessageRecord {
            priority: record.priority.min(queue.settings.priority_max.unwrap_or(255)),
            published_at_ms: self.now_ms,
            due_at_ms,
            expires_at_ms: expiry(due_at_ms, ttl_ms, record.published_expiry_ms),
            exchange,
            routing_key,
            ttl_ms,
            published_ttl_ms: record.published_ttl_ms,
            published_expiry_ms: record.published_expiry_ms,
            deaths,
            moved_from: Some(Box::new(moved_from(sequence, &old, &record))),
            dedupe_id: if is_unique { record.dedupe_id } else { String::new() },
            content: record.content,
            group: record.group,
            ..self.lineage(sequence, &old)
        };
        if is_unique {
            self.unique.insert(self.last_sequence + 1);
            self.dedupe.insert((target, moved.dedupe_id.clone()), (self.last_sequence + 1, None));
        }
        self.inherited_exposure = old.exposure;
        let on_conflict = action_in(&moved, target);
        self.admit_or_replace(target, moved, on_conflict, old.first_death);
    }
}

impl Message {
    /// Returns whether a retry applies to the message.
    pub fn is_failed_job(&self) -> bool {
        if self.is_parked() { self.has_ended() } else { self.is_dead_letter }
    }

    /// Returns whether a death for `reason` merely takes a dead letter to the next dead-letter queue.
    pub fn is_passed_on(&self, reason: DeathReason) -> bool {
        self.is_dead_letter && matches!(reason, DeathReason::Expired | DeathReason::Overflow)
    }

    /// Returns whether only a retry or a move can make the message run again.
    pub fn has_ended(&self) -> bool {
        matches!(self.place, Place::Retained(Some(_)) | Place::Failed { .. })
    }
}

/// Returns the death with which a job last failed.
pub fn failure(deaths: &[Death]) -> Option<&Death> {
    deaths.iter().find(|death| !death.passed_on).or(deaths.last())
}

/// Describes a message that leaves its queue with the deadline in `record`.
pub fn moved_from(sequence: u64, message: &Message, record: &MessageRecord) -> MovedFrom {
    MovedFrom {
        queue: message.queue,
        sequence,
        attempts: record.moved_from.as_ref().map_or(0, |from| from.attempts) + message.delivery_count,
        was_only_delayed: false,
        ttl_ms: match &record.moved_from {
            Some(from) if message.is_dead_letter => from.ttl_ms,
            _ => record.published_ttl_ms,
        },
        expires_at_ms: match &record.moved_from {
            Some(from) if !from.was_only_delayed => from.expires_at_ms,
            _ => record.published_expiry_ms,
        },
    }
}
