//! The reference model's implementation of replacement by message ID, and of successors.

use dwell_machine::{
    ConflictAction, ConflictOutcome, ConflictResult, Content, Death, HistoryEventKind, MessageRecord, OnConflict,
    PublishMessage, Reschedule, limits::CONFLICTS_MAX,
};

use crate::model::publish::{Room, expiry};
use crate::model::reference::{Exposure, Message, Place, Reference, replaces_in};

/// The sequence numbers of the messages that have the same ID as a new message, oldest first. Waiting messages that
/// can still run, or that replace older bodies, come last.
pub struct Conflicts {
    pub waiting: Vec<u64>,
    leased: Vec<u64>,
}

/// The newer messages that have replaced a held message in one queue.
pub struct Replacements {
    pub stored: Vec<u64>,
    /// Whether a handler may have received one that is gone.
    pub has_received_one: bool,
}

/// Returns the conflict handling of a stored message in a queue.
pub fn action_in(record: &MessageRecord, queue: u64) -> Option<OnConflict> {
    let applies = [0, queue].contains(&record.conflict_queue);
    record.conflict_action.filter(|_| applies).map(|action| OnConflict { action, max_wait_ms: 0 })
}

/// Returns whether a stored message prefers a waiting message with its ID to itself.
fn keeps_in(record: &MessageRecord, queue: u64) -> bool {
    action_in(record, queue).is_some() && !replaces_in(record, queue)
}

fn version(record: &MessageRecord, sequence: u64) -> u64 {
    if record.version == 0 { sequence } else { record.version }
}

impl Reference {
    pub fn conflicts(&self, queue: u64, content: &Content, routing_key: &str) -> Conflicts {
        let has_id = |it: &Message| it.queue == queue && it.record.content.message_id == content.message_id;
        let oldest = self.messages.iter().filter(|(_, it)| has_id(it) && !it.is_parked()).take(CONFLICTS_MAX);
        let (leased, mut waiting): (_, Vec<u64>) = oldest
            .filter(|(_, it)| !it.routes_due || it.record.routing_key == routing_key)
            .map(|(sequence, _)| *sequence)
            .partition(|sequence| matches!(self.messages[sequence].place, Place::Leased { .. }));
        waiting.sort_by_key(|it| self.can_still_run(*it) || replaces_in(&self.messages[it].record, queue));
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
        let old = self.room_for_record(&old.record);
        let new = self.room_for(&message.content);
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
        first_death: Option<Death>,
    ) -> (u64, Option<ConflictResult>) {
        let Some(options) = on_conflict else { return (self.admit(queue, record, first_death), None) };
        let Conflicts { waiting, leased } = self.conflicts(queue, &record.content, &record.routing_key);
        let outcome = if leased.is_empty() { ConflictOutcome::Inserted } else { ConflictOutcome::Successor };
        let mut result = ConflictResult { outcome: outcome.into(), due_at_ms: record.due_at_ms, capped: false };
        if options.max_wait_ms > 0 && result.due_at_ms > self.now_ms + options.max_wait_ms {
            result.due_at_ms = self.now_ms + options.max_wait_ms;
            result.capped = true;
        }
        if let Some(&newest) = waiting.last() {
            result = self.resolve(newest, options, record.due_at_ms);
            if result.outcome() != ConflictOutcome::Replaced {
                self.totals(queue).deduplicated += 1;
                if result.due_at_ms != self.messages[&newest].due_at_ms {
                    self.message(newest).debounced_since_ms = self.waiting_since_ms(newest);
                    self.reschedule(newest, Reschedule { delay_ms: 0, due_at_ms: result.due_at_ms });
                    self.turns_ended.insert(queue);
                }
                self.inherited_exposure = Exposure::Never;
                return (newest, Some(result));
            }
            record.first_published_at_ms = self.waiting_since_ms(newest);
            let old = &self.messages[&newest];
            let new = self.last_sequence + 1;
            if !record.group.is_empty() && old.record.group == record.group && result.due_at_ms <= old.due_at_ms {
                if result.due_at_ms == old.due_at_ms {
                    record.rank_offset = new - old.rank;
                }
                self.hand_over(newest, new);
            }
        }
        let conflicts = Conflicts { waiting, leased };
        self.inherited_exposure = self.inherited_exposure.max(self.exposure_of(&conflicts));
        self.replace_with(conflicts, self.last_sequence + 1);
        record.due_at_ms = result.due_at_ms;
        record.expires_at_ms = expiry(result.due_at_ms.max(self.now_ms), record.ttl_ms, record.published_expiry_ms);
        record.conflict_action = Some(options.action);
        (self.admit(queue, record, first_death), Some(result))
    }

    fn exposure_of(&self, conflicts: &Conflicts) -> Exposure {
        let waiting = conflicts.waiting.iter().map(|sequence| self.messages[sequence].exposure);
        waiting.chain(conflicts.leased.iter().map(|_| Exposure::Received)).max().unwrap_or_default()
    }

    pub fn is_successor(&self, sequence: u64) -> bool {
        self.messages.values().any(|message| message.successor == Some(sequence))
    }

    fn replace_with(&mut self, conflicts: Conflicts, successor: u64) {
        for sequence in conflicts.waiting.into_iter().filter(|it| *it != successor) {
            self.remove_replaced(sequence);
        }
        for sequence in conflicts.leased {
            self.message(sequence).successor = Some(successor);
        }
    }

    /// Returns a record with only the version and conflict action that a message keeps when it leaves its queue.
    pub fn lineage(&self, sequence: u64, Message { record, queue, .. }: &Message) -> MessageRecord {
        let has_version = !record.content.message_id.is_empty();
        MessageRecord {
            version: if has_version { version(record, sequence) } else { 0 },
            is_tracked: true,
            conflict_action: record.conflict_action,
            conflict_queue: action_in(record, *queue).map_or(record.conflict_queue, |_| *queue),
            ..MessageRecord::default()
        }
    }

    pub fn is_tracked(&self, id: &str) -> bool {
        let mut messages = self.messages.values().chain(self.deaths.iter().map(|dead| &dead.message));
        messages.any(|it| it.record.content.message_id == id && (it.record.is_tracked || it.is_parked()))
    }

    pub fn finish(&mut self, queue: u64, id: &str, version: u64, may_be_received: bool) {
        if self.is_tracked(id) {
            let finished = self.finished_versions.entry((queue, id.into())).or_default();
            finished.any = version.max(finished.any);
            if may_be_received {
                finished.received = version.max(finished.received);
            }
        }
    }

    /// Returns what has replaced a held message in one of its destinations, if anything has.
    pub fn replacements(&self, queue: u64, sequence: u64) -> Option<Replacements> {
        let record = &self.messages[&sequence].record;
        let is_returning = record.deaths.iter().any(|death| self.find(&death.queue).ok() == Some(queue));
        let is_versioned = action_in(record, queue).is_some() || record.deaths.is_empty() || is_returning;
        let own = version(record, sequence);
        let Conflicts { waiting, leased } = self.conflicts(queue, &record.content, &record.routing_key);
        let waiting = waiting.into_iter().filter(|it| self.can_still_run(*it) || self.messages[it].has_run());
        let replaces = |it: &u64| {
            let other = &self.messages[it].record;
            replaces_in(other, queue) && version(other, *it) > own
        };
        let stored: Vec<u64> = waiting.chain(leased).filter(replaces).collect();
        let finished = self.finished_versions.get(&(queue, record.content.message_id.clone()));
        let finished = finished.copied().unwrap_or_default();
        let is_replaced = is_versioned && (finished.any > own || !stored.is_empty());
        is_replaced.then_some(Replacements { stored, has_received_one: finished.received > own })
    }

    /// Returns whether any destination of a held message has a replacement for it.
    pub fn is_held_in_vain(&self, sequence: u64) -> bool {
        self.destinations(&self.messages[&sequence]).iter().any(|queue| self.replacements(*queue, sequence).is_some())
    }

    pub fn is_superseded(&self, queue: u64, record: &MessageRecord) -> bool {
        let is_returning = record.deaths.iter().any(|death| self.find(&death.queue).ok() == Some(queue));
        if action_in(record, queue).is_none() && !record.deaths.is_empty() && !is_returning {
            return false;
        }
        let Conflicts { waiting, leased } = self.conflicts(queue, &record.content, &record.routing_key);
        let has_replaced = |it: &Message| replaces_in(&it.record, queue) && it.has_run();
        let waiting = waiting.into_iter().filter(|it| self.can_still_run(*it) || has_replaced(&self.messages[it]));
        let stored = waiting.chain(leased).filter_map(|sequence| {
            let other = &self.messages[&sequence].record;
            (action_in(record, queue).is_some() || replaces_in(other, queue)).then(|| version(other, sequence))
        });
        let finished = self.finished_versions.get(&(queue, record.content.message_id.clone())).map(|it| it.any);
        record.version != 0 && stored.chain(finished).any(|other| other > record.version)
    }

    /// Returns whether a message's own conflict action would discard it in favor of one that waits in a queue.
    pub fn is_kept_out(&self, queue: u64, record: &MessageRecord) -> bool {
        let waiting = self.conflicts(queue, &record.content, &record.routing_key).waiting;
        keeps_in(record, queue) && waiting.iter().any(|it| self.can_still_run(*it))
    }

    /// Removes the newer messages that would have kept `copy`, had it not been held when they were published.
    fn give_way_to(&mut self, queue: u64, copy: &mut MessageRecord, place: &mut Option<(u64, u64)>) {
        for sequence in self.conflicts(queue, &copy.content, &copy.routing_key).waiting {
            let newer = &self.messages[&sequence];
            let passes_time_on = newer.record.conflict_action == Some(ConflictAction::ReplaceDueTime.into());
            let due_at_ms = if passes_time_on { newer.due_at_ms.max(self.now_ms) } else { self.now_ms };
            if keeps_in(&newer.record, queue)
                && version(&newer.record, sequence) > copy.version
                && newer.exposure == Exposure::Never
                && !self.is_successor(sequence)
                && !(1..=due_at_ms).contains(&copy.published_expiry_ms)
            {
                self.remove_replaced(sequence);
                if passes_time_on {
                    *place = None;
                    copy.due_at_ms = due_at_ms;
                    copy.expires_at_ms = expiry(due_at_ms, copy.ttl_ms, copy.published_expiry_ms);
                }
            }
        }
    }

    /// Stores a dead letter or a message from a delayed exchange. `place` has a due time and a rank to keep.
    pub fn arrive(
        &mut self,
        queue: u64,
        mut copy: MessageRecord,
        first_death: Option<Death>,
        exposure: Exposure,
        mut place: Option<(u64, u64)>,
    ) {
        if (1..=self.now_ms).contains(&copy.published_expiry_ms) {
            copy.conflict_action = None;
        }
        if self.is_superseded(queue, &copy) {
            self.totals(queue).deduplicated += 1;
            return self.record_in(queue, copy.version, &copy.content.message_id, HistoryEventKind::Replaced.into());
        }
        let on_conflict = action_in(&copy, queue);
        if on_conflict.is_none() && copy.deaths.is_empty() {
            self.give_way_to(queue, &mut copy, &mut place);
        }
        if on_conflict.is_none() || self.conflicts(queue, &copy.content, &copy.routing_key).waiting.is_empty() {
            self.evict_for(queue, self.room_for_record(&copy), copy.priority);
            if let Some((due_at_ms, rank)) = place {
                copy.due_at_ms = due_at_ms;
                copy.rank_offset = self.last_sequence + 1 - rank;
            }
        }
        self.inherited_exposure = exposure;
        self.admit_or_replace(queue, copy, on_conflict, first_death);
    }

    /// Resolves the conflicts of a message that can run only once it is rescheduled. Returns whether it remains.
    pub fn revive(&mut self, sequence: u64, to: Reschedule) -> bool {
        let message = &self.messages[&sequence];
        let due_ms = to.due_ms(self.now_ms).max(self.now_ms);
        if self.can_still_run(sequence) || (1..=due_ms).contains(&message.record.published_expiry_ms) {
            return true;
        }
        let queue = message.queue;
        let version = self.lineage(sequence, message).version;
        let record = MessageRecord { version, ..message.record.clone() };
        let conflicts = self.conflicts(queue, &record.content, &record.routing_key);
        if self.is_superseded(queue, &record) || self.is_kept_out(queue, &record) {
            self.remove_replaced(sequence);
            return false;
        }
        if action_in(&record, queue).is_some() {
            let exposure = self.exposure_of(&conflicts);
            self.message(sequence).inherit(exposure);
            self.replace_with(conflicts, sequence);
        }
        true
    }

    fn resolve(&self, old: u64, options: OnConflict, requested_ms: u64) -> ConflictResult {
        let old_ms = self.messages[&old].due_at_ms;
        let latest_ms = (self.waiting_since_ms(old) + options.max_wait_ms).max(old_ms).max(self.now_ms);
        let capped = options.max_wait_ms > 0 && latest_ms < requested_ms;
        let new_ms = if capped { latest_ms } else { requested_ms };
        let expires_first = (1..=new_ms).contains(&self.messages[&old].record.published_expiry_ms);
        let outcome = match options.action() {
            ConflictAction::Keep if self.can_still_run(old) => ConflictOutcome::Kept,
            ConflictAction::ReplaceDueTime if self.can_still_run(old) && !expires_first => ConflictOutcome::Rescheduled,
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
            _ if message.debounced_since_ms != 0 => message.debounced_since_ms,
            (0, 0) => message.record.published_at_ms,
            (0, first_ms) => first_ms,
            _ => self.now_ms,
        }
    }

    fn can_still_run(&self, sequence: u64) -> bool {
        let expires_first = |it: &Message| (1..=it.due_at_ms.max(self.now_ms)).contains(&it.expires_at_ms);
        self.messages.get(&sequence).is_some_and(|it| !it.is_parked() && !expires_first(it))
    }

    /// Unblocks the successor of a message whose lease ends, and returns it if it takes the place of a retry.
    pub fn release_successor(&mut self, sequence: u64) -> Option<u64> {
        let successor = self.message(sequence).successor.take()?;
        self.turns_ended.insert(self.messages[&sequence].queue);
        self.can_still_run(successor).then_some(successor)
    }

    pub fn yield_to(&mut self, sequence: u64, successor: u64) {
        let exposure = self.messages[&sequence].exposure;
        self.message(successor).inherit(exposure);
        let heir = &self.messages[&successor];
        if heir.record.group == self.messages[&sequence].record.group && heir.due_at_ms <= self.now_ms {
            self.hand_over(sequence, successor);
        }
        self.remove_replaced(sequence);
    }

    pub fn remove_replaced(&mut self, sequence: u64) {
        let queue = self.remove_message(sequence, HistoryEventKind::Replaced.into()).queue;
        self.totals(queue).replaced += 1;
        self.turns_ended.insert(queue);
    }
}
