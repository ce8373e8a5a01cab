//! The reference model's implementation of replacement by message ID, and of successors.

use dwell_machine::{
    ConflictAction, ConflictOutcome, ConflictResult, Content, HistoryEventKind, MessageRecord, OnConflict,
    PublishMessage, Reschedule, limits::CONFLICTS_MAX,
};

use crate::publish::{Room, expiry};
use crate::reference::{Message, Place, Reference};

/// The sequence numbers of the messages that have the same ID as a new message, oldest first.
pub struct Conflicts {
    pub waiting: Vec<u64>,
    leased: Vec<u64>,
}

impl Reference {
    pub fn conflicts(&self, queue: u64, content: &Content, routing_key: &str) -> Conflicts {
        let has_id = |it: &Message| it.queue == queue && it.record.content.message_id == content.message_id;
        let oldest = self.messages.iter().filter(|(_, it)| has_id(it) && !it.is_retained()).take(CONFLICTS_MAX);
        let (leased, waiting) = oldest
            .filter(|(_, it)| !it.routes_due || it.record.routing_key == routing_key)
            .map(|(sequence, _)| *sequence)
            .partition(|sequence| matches!(self.messages[sequence].place, Place::Leased { .. }));
        Conflicts { waiting, leased }
    }

    /// Returns the room that a message needs if it keeps or replaces a waiting message.
    pub fn growth(&self, queue: u64, message: &PublishMessage) -> Option<Room> {
        let action = message.on_conflict?.action();
        let old = &self.messages[self.conflicts(queue, &message.content, &message.routing_key).waiting.last()?];
        let is_kept = matches!(action, ConflictAction::Keep | ConflictAction::ReplaceDueTime);
        if is_kept && old.expires_at_ms == 0 || self.size_of(&message.content) <= old.size {
            return Some(Room::default());
        }
        let (old, new) = (self.room_for(&old.record.content), self.room_for(&message.content));
        Some(Room {
            messages: 0,
            bytes: new.bytes.saturating_sub(old.bytes),
            body_bytes: new.body_bytes.saturating_sub(old.body_bytes),
        })
    }

    /// Applies a new message's conflict action, and returns the sequence number of the stored or kept message.
    pub fn admit_or_replace(
        &mut self,
        queue: u64,
        mut record: MessageRecord,
        on_conflict: Option<OnConflict>,
    ) -> (u64, Option<ConflictResult>) {
        let Some(options) = on_conflict else { return (self.admit(queue, record, None), None) };
        let Conflicts { waiting, leased } = self.conflicts(queue, &record.content, &record.routing_key);
        let is_newer = |it: &&u64| record.version != 0 && self.messages[*it].record.version > record.version;
        if let Some(&newer) = waiting.iter().chain(&leased).find(is_newer) {
            self.totals(queue).deduplicated += 1;
            return (newer, None);
        }
        let outcome = if leased.is_empty() { ConflictOutcome::Inserted } else { ConflictOutcome::Successor };
        let mut result = ConflictResult { outcome: outcome.into(), due_at_ms: record.ready_at_ms, capped: false };
        if let Some(&newest) = waiting.last() {
            result = self.resolve(newest, options, record.ready_at_ms);
            if result.outcome() != ConflictOutcome::Replaced {
                self.totals(queue).deduplicated += 1;
                if result.due_at_ms != self.messages[&newest].ready_at_ms {
                    self.reschedule(newest, Reschedule { delay_ms: 0, deliver_at_ms: result.due_at_ms });
                    self.turns_ended.insert(queue);
                }
                return (newest, Some(result));
            }
            record.first_published_at_ms = self.waiting_since_ms(newest);
        }
        for sequence in waiting {
            self.remove_replaced(sequence);
        }
        for sequence in leased {
            self.message(sequence).successor = Some(self.last_sequence + 1);
        }
        if record.version == 0 {
            record.version = self.last_sequence + 1;
        }
        record.ready_at_ms = result.due_at_ms;
        record.expires_at_ms = expiry(result.due_at_ms.max(self.now_ms), record.ttl_ms, record.expire_at_ms);
        record.conflict_action = self.is_holding(queue).then_some(options.action);
        (self.admit(queue, record, None), Some(result))
    }

    fn resolve(&self, old: u64, options: OnConflict, requested_ms: u64) -> ConflictResult {
        let old_ms = self.messages[&old].ready_at_ms;
        let latest_ms = (self.waiting_since_ms(old) + options.max_wait_ms).max(old_ms).max(self.now_ms);
        let capped = options.max_wait_ms > 0 && latest_ms < requested_ms;
        let new_ms = if capped { latest_ms } else { requested_ms };
        let expires_first = (1..=new_ms).contains(&self.messages[&old].record.expire_at_ms);
        let outcome = match options.action() {
            ConflictAction::Keep if self.can_still_run(old) => ConflictOutcome::Kept,
            ConflictAction::ReplaceDueTime if !self.is_expired(old) && !expires_first => ConflictOutcome::Rescheduled,
            _ => ConflictOutcome::Replaced,
        };
        let stays_due = old_ms.max(new_ms) <= self.now_ms;
        let keeps_time =
            stays_due || outcome == ConflictOutcome::Kept || options.action() == ConflictAction::ReplaceBody;
        ConflictResult { outcome: outcome.into(), due_at_ms: if keeps_time { old_ms } else { new_ms }, capped }
    }

    /// Returns the time from which the maximum wait of a message's replacement is measured.
    fn waiting_since_ms(&self, sequence: u64) -> u64 {
        let message = &self.messages[&sequence];
        match (message.delivery_count + message.requeued, message.record.first_published_at_ms) {
            (0, 0) => message.record.published_at_ms,
            (0, first_ms) => first_ms,
            _ => self.now_ms,
        }
    }

    fn can_still_run(&self, sequence: u64) -> bool {
        let expires_first = |it: &Message| (1..=it.ready_at_ms.max(self.now_ms)).contains(&it.expires_at_ms);
        self.messages.get(&sequence).is_some_and(|it| !it.is_retained() && !expires_first(it))
    }

    /// Unblocks the successor of a message whose lease ends. Returns whether the successor takes the place of a retry.
    pub fn release_successor(&mut self, sequence: u64) -> bool {
        let Some(successor) = self.message(sequence).successor.take() else { return false };
        self.turns_ended.insert(self.messages[&sequence].queue);
        self.can_still_run(successor)
    }

    pub fn remove_replaced(&mut self, sequence: u64) {
        let queue = self.remove_message(sequence, HistoryEventKind::Replaced.into()).queue;
        self.totals(queue).replaced += 1;
        self.turns_ended.insert(queue);
    }
}
