//! Predicts the conflicts that a queue has yet to resolve.
//!
//! An import publishes every message anew, without its version, lease or delayed exchange. An export therefore applies
//! those conflicts in advance. It applies only those whose outcome does not depend on how fast consumers are.

use std::sync::Arc;

use crate::command::ConflictAction;
use crate::record::MessageRecord;
use crate::state::versions::Arrival;
use crate::state::{Entry, Held, Located, MessageState, Queue, RecallPatterns, State, message_records, messages};
use crate::store::{StoreRead, StoreResult};

/// The minimum charge for reading another message with the same ID, in bytes.
const LOOKUP_BYTES: u64 = 256;

/// A message with the ID in question.
struct Version {
    found: Located,
    row: Arc<MessageRecord>,
}

impl Version {
    fn number(&self) -> u64 {
        self.row.version_or(self.found.position.sequence)
    }

    fn due_ms(&self) -> u64 {
        self.found.position.due_at_ms
    }

    /// Returns whether no consumer can have received the message by `at_ms`.
    fn waits_beyond(&self, at_ms: u64) -> bool {
        self.found.state == MessageState::Scheduled && self.due_ms() > at_ms
    }
}

/// Returns whether a message of a holding queue has destinations, and each of them has a newer one that supersedes it.
/// Conflicts among held messages do not count, because the import resolves them again.
pub(super) fn is_held_in_vain(
    state: &State,
    store: &impl StoreRead,
    holding: &Queue,
    found: &Located,
    bytes_read: &mut u64,
) -> StoreResult<bool> {
    if found.ticket.message_id == 0 {
        return Ok(false);
    }
    let Some(held) = Held::read(store, &state.topology, holding, found, bytes_read)? else { return Ok(false) };
    let version = held.row.version_or(found.position.sequence);
    for destination in &held.destinations {
        let mut outlook = Outlook::new(state, &state.queues[*destination]);
        let arrival = outlook.arrival(&held.row, version);
        if arrival.superseded_by(store, &mut outlook.patterns, bytes_read)?.is_none()
            || outlook.predict(store, found, &held.row, bytes_read)?.is_some()
        {
            return Ok(false);
        }
    }
    Ok(!held.destinations.is_empty())
}

/// The predictions for one queue.
pub(super) struct Outlook<'a> {
    state: &'a State,
    queue: &'a Queue,
    patterns: RecallPatterns,
    /// Whether messages may be held for the queue, and a conflict action has been used on either side.
    has_pending_conflicts: bool,
}

impl<'a> Outlook<'a> {
    pub fn new(state: &'a State, queue: &'a Queue) -> Outlook<'a> {
        let holdings = state.contents(queue.id).holding_queues();
        let has_pending_conflicts =
            holdings.iter().any(|id| queue.newest_version() != 0 || state.queues[*id].newest_version() != 0);
        Outlook { state, queue, patterns: RecallPatterns::default(), has_pending_conflicts }
    }

    /// Returns a message of the queue, or one that is held for it, as the pending conflicts will leave it. Returns `None`
    /// if another message with its ID will take its place.
    pub fn predict(
        &mut self,
        store: &impl StoreRead,
        found: &Located,
        row: &MessageRecord,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Located>> {
        let sequence = found.position.sequence;
        let is_superseded = match found.state {
            _ if row.content.message_id.is_empty() => false,
            MessageState::Ready => false,
            MessageState::Leased => self.has_successor(store, sequence, bytes_read)?,
            MessageState::Retained | MessageState::Failed => {
                let arrival = self.arrival(row, row.version_or(sequence));
                arrival.superseded_by(store, &mut self.patterns, bytes_read)?.is_some()
            }
            MessageState::Scheduled if self.has_pending_conflicts => {
                return self.after_routing(store, found, row, bytes_read);
            }
            MessageState::Scheduled => {
                found.ticket.routes_due && self.arrival(row, row.version_or(sequence)).has_finished_newer(store)?
            }
        };
        Ok((!is_superseded).then(|| found.clone()))
    }

    /// Returns whether a handler has received a message, or the leased one that it succeeds.
    pub fn was_received(&self, found: &Located) -> bool {
        // A ticket counts a delivery only when its lease ends.
        found.state == MessageState::Leased
            || found.ticket.was_received()
            || self.queue.leases.is_successor(found.position.sequence)
    }

    fn arrival<'r>(&self, row: &'r MessageRecord, version: u64) -> Arrival<'r>
    where
        'a: 'r,
    {
        Arrival { queue: self.queue, row, version, now_ms: self.state.clock.now_ms() }
    }

    /// Returns whether a successor would take the place of a leased message that is requeued. An import has that effect.
    fn has_successor(&mut self, store: &impl StoreRead, sequence: u64, bytes_read: &mut u64) -> StoreResult<bool> {
        let successor = self.queue.leases.get(sequence).map_or(0, |lease| lease.successor);
        let successor = if successor == 0 { None } else { self.read(store, successor, bytes_read)? };
        Ok(successor.filter(|it| self.is_viable(it)).is_some_and(|version| {
            !version.found.state.is_parked()
                && self.patterns.allows(version.row.recall_pattern.as_deref(), &self.queue.name)
        }))
    }

    fn read(&self, store: &impl StoreRead, sequence: u64, bytes_read: &mut u64) -> StoreResult<Option<Version>> {
        let Some(found) = messages::locate(store, self.queue, sequence)? else { return Ok(None) };
        *bytes_read += LOOKUP_BYTES.max(found.ticket.read_bytes());
        Ok(message_records::read(store, self.queue.id, sequence, &found.ticket)?.map(|row| Version { found, row }))
    }

    /// Returns whether a message of the queue is running, or can be delivered before it expires.
    fn is_viable(&self, version: &Version) -> bool {
        version.found.state == MessageState::Leased || !self.expires_first(&version.found)
    }

    fn expires_first(&self, found: &Located) -> bool {
        found.ticket.is_expired(found.position.due_at_ms.max(self.state.clock.now_ms()))
    }

    /// Returns a scheduled message as it is after all held messages with its ID have arrived, if it remains.
    fn after_routing(
        &mut self,
        store: &impl StoreRead,
        found: &Located,
        row: &MessageRecord,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Located>> {
        let page = self.state.contents(self.queue.id).with_id(store, &row.content.message_id, 0)?;
        *bytes_read += page.bytes_read;
        let mut present = Vec::new();
        let mut expiring = Vec::new();
        for sequence in page.sequences.iter().filter(|it| !page.entries.is_empty() && !page.entries.contains_key(it)) {
            let version = self.read(store, *sequence, bytes_read)?.filter(|it| !it.found.state.is_parked());
            let Some(version) = version.filter(|it| it.row.content.message_id == row.content.message_id) else {
                continue;
            };
            if self.is_viable(&version) {
                present.push(version);
            } else if version.found.ticket.has_run() && version.row.replaces_in(self.queue.id) {
                expiring.push(version);
            }
        }
        let mut arriving = Vec::new();
        for entry in page.entries.into_values() {
            let Entry::Held(mut held) = entry else { continue };
            let action = held.row.on_conflict_in(self.queue.id);
            let action = self.patterns.permitted(action, held.row.recall_pattern.as_deref(), &self.queue.name);
            held.row.conflict_action = action.map(|it| it.action);
            if !self.expires_first(&held.found) {
                arriving.push(Version { found: held.found, row: Arc::new(held.row) });
            }
        }
        let is_asked = |it: &&Version| it.found.position.sequence == found.position.sequence;
        if !present.iter().chain(&arriving).any(|it| is_asked(&it)) {
            return Ok(Some(found.clone()));
        }
        arriving.sort_by_key(|it| it.found.position);
        for new in arriving {
            // A replacement that has run supersedes older versions even if it is about to expire.
            let arrival = self.arrival(&new.row, new.number());
            let supersedes = |it: &Version| arrival.yields_to(it.found.position.sequence, &it.row, &mut self.patterns);
            if !expiring.iter().any(supersedes) {
                self.arrive(store, &mut present, new)?;
            }
        }
        Ok(present.iter().find(is_asked).map(|it| it.found.clone()))
    }

    /// Applies the conflict rules to a held message that arrives at its due time.
    fn arrive(&mut self, store: &impl StoreRead, present: &mut Vec<Version>, mut new: Version) -> StoreResult<()> {
        let queue_id = self.queue.id;
        let at_ms = new.due_ms();
        let number = new.number();
        let arrival = self.arrival(&new.row, number);
        // A replacement also supersedes older versions after it has finished.
        let supersedes = |other: &Version| {
            (other.row.replaces_in(queue_id) || other.waits_beyond(at_ms))
                && arrival.yields_to(other.found.position.sequence, &other.row, &mut self.patterns)
        };
        if arrival.has_finished_newer(store)? || present.iter().any(supersedes) {
            return Ok(());
        }
        let action_of = |it: &Version| it.row.on_conflict_in(queue_id).map(|rule| rule.action());
        let is_older = |it: &Version| it.waits_beyond(at_ms) && it.number() < number;
        match (action_of(&new), present.iter_mut().rfind(|it| is_older(it))) {
            (None, _) => {
                let gives_way = |it: &mut Version| {
                    arrival.is_kept_by(it.found.position.sequence, &it.row)
                        && it.waits_beyond(at_ms)
                        && !self.was_received(&it.found)
                };
                for newer in present.extract_if(.., gives_way) {
                    if action_of(&newer) == Some(ConflictAction::ReplaceDueTime) {
                        new.found.position.due_at_ms = newer.due_ms();
                    }
                }
            }
            (Some(_), None) => {}
            (Some(ConflictAction::Keep), Some(_)) => return Ok(()),
            (Some(ConflictAction::ReplaceDueTime), Some(old)) => {
                old.found.position.due_at_ms = at_ms;
                return Ok(());
            }
            (Some(action), Some(old)) => {
                if action == ConflictAction::ReplaceBody {
                    new.found.position.due_at_ms = old.due_ms();
                }
                for replaced in present.extract_if(.., |it| is_older(it)) {
                    new.found.ticket.received_earlier |= self.was_received(&replaced.found);
                }
            }
        }
        present.push(new);
        Ok(())
    }
}
