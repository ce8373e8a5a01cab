//! Decides whether a message that arrives from elsewhere is older than one that a queue has already seen.
//!
//! A message keeps its [version](MessageRecord::version) wherever it moves. While it is held by a delayed exchange,
//! dead-lettered or parked, its ID is *tracked*: the ID has a row in [`Table::Versions`], in which queues note the newer
//! versions that they finish. The row is deleted with the last such message, so it needs no limit of its own.

use super::messages::Located;
use super::meta::Meta;
use super::queue::Queue;
use super::queues::Queues;
use super::recall_patterns::RecallPatterns;
use super::{id_index, message_records, messages};
use crate::command::ConflictAction;
use crate::limits::CONFLICTS_MAX;
use crate::record::{MessageRecord, VersionsRecord};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, key};

/// The minimum charge for reading one message, in bytes.
pub(super) const LOOKUP_BYTES: u64 = 4096;

/// Adds a reason to track the ID with this hash. Does nothing for 0, which stands for no ID.
pub fn track(store: &mut impl Store, meta: &mut Meta, hash: u64) -> StoreResult<()> {
    if hash != 0 {
        let row = read(store, hash)?.unwrap_or_default();
        meta.adjust_tracked_ids((row.references == 0).into());
        store.put_record(Table::Versions, &key::id(hash), &VersionsRecord { references: row.references + 1, ..row });
    }
    Ok(())
}

/// Reverts one call of [`track`].
pub fn untrack(store: &mut impl Store, meta: &mut Meta, hash: u64) -> StoreResult<()> {
    match read(store, hash)? {
        Some(row) if row.references > 1 => {
            store.put_record(
                Table::Versions,
                &key::id(hash),
                &VersionsRecord { references: row.references - 1, ..row },
            );
        }
        Some(_) => {
            store.delete(Table::Versions, &key::id(hash));
            meta.adjust_tracked_ids(-1);
        }
        None => {}
    }
    Ok(())
}

/// Returns the row of an ID, if it is tracked.
pub fn read(store: &impl StoreRead, hash: u64) -> StoreResult<Option<VersionsRecord>> {
    if hash == 0 { Ok(None) } else { store.get_record(Table::Versions, &key::id(hash)) }
}

/// Notes that no message with this ID and a lower version may arrive in a queue. Does nothing unless the ID is tracked.
pub fn finish(
    store: &mut impl Store,
    queues: &Queues,
    queue_id: u64,
    hash: u64,
    version: u64,
    user: &str,
    may_be_received: bool,
) -> StoreResult<()> {
    let Some(mut row) = read(store, hash)? else { return Ok(()) };
    if row.finished.get(&queue_id) < Some(&version) {
        row.finished.retain(|id, _| queues.live(*id).is_some());
        row.finished.insert(queue_id, version);
        row.users.insert(queue_id, user.to_owned());
    }
    if may_be_received && row.received.get(&queue_id) < Some(&version) {
        row.received.insert(queue_id, version);
    }
    row.users.retain(|id, name| !name.is_empty() && row.finished.contains_key(id));
    row.received.retain(|id, _| row.finished.contains_key(id));
    store.put_record(Table::Versions, &key::id(hash), &row);
    Ok(())
}

/// The newer messages in which the job of a held message lives on in one of its destinations.
#[derive(Debug)]
pub(crate) struct Replacements {
    pub queue_id: u64,
    /// Those that are waiting or leased.
    pub stored: Vec<Located>,
    /// Whether a handler may have received one that has left the queue.
    pub has_received_one: bool,
}

/// A message that is about to arrive in a queue from elsewhere, or to be revived there.
pub(crate) struct Arrival<'a> {
    pub queue: &'a Queue,
    pub row: &'a MessageRecord,
    pub version: u64,
    pub now_ms: u64,
}

impl Arrival<'_> {
    /// Returns the publisher (possibly empty) of a newer message that the queue has finished or holds. Adds the
    /// size of the messages that it reads to `bytes_read`.
    pub fn superseded_by(
        &self,
        store: &impl StoreRead,
        patterns: &mut RecallPatterns,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<String>> {
        let Arrival { queue, row, version, .. } = *self;
        if self.has_finished_newer(store)? {
            let mut tracked = read(store, key::hash(&row.content.message_id))?.unwrap_or_default();
            return Ok(Some(tracked.users.remove(&queue.id).unwrap_or_default()));
        }
        if !self.may_conflict() {
            return Ok(None);
        }
        let hash = key::hash(&row.content.message_id);
        *bytes_read += LOOKUP_BYTES;
        for sequence in id_index::scan(store, queue, hash, version, CONFLICTS_MAX)? {
            let Some(other) = message_records::find(store, queue.id, sequence)? else { continue };
            *bytes_read += LOOKUP_BYTES.max(other.size() as u64);
            if self.yields_to(sequence, &other, patterns)
                && (self.can_run_instead(store, sequence, &other)? || self.has_replaced(store, sequence, &other)?)
            {
                return Ok(Some(other.publisher.clone()));
            }
        }
        Ok(None)
    }

    /// Returns the newer messages that replace this one's body, if the queue holds or has finished any. Unlike the
    /// others that [`Self::superseded_by`] finds, they still supersede it after they have run.
    pub fn replacements(
        &self,
        store: &impl StoreRead,
        patterns: &mut RecallPatterns,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Replacements>> {
        let Arrival { queue, row, version, .. } = *self;
        if queue.newest_version() == 0 || !self.is_versioned() {
            return Ok(None);
        }
        let hash = key::hash(&row.content.message_id);
        let mut stored = Vec::new();
        for sequence in id_index::scan(store, queue, hash, version, CONFLICTS_MAX)? {
            let Some(other) = message_records::find(store, queue.id, sequence)? else { continue };
            *bytes_read += LOOKUP_BYTES.max(other.size() as u64);
            if other.replaces_in(queue.id)
                && self.yields_to(sequence, &other, patterns)
                && (self.can_run_instead(store, sequence, &other)? || self.has_replaced(store, sequence, &other)?)
            {
                stored.extend(messages::locate(store, queue, sequence)?);
            }
        }
        let tracked = read(store, hash)?.unwrap_or_default();
        let is_replaced = !stored.is_empty() || tracked.finished.get(&queue.id) > Some(&version);
        let has_received_one = tracked.received.get(&queue.id) > Some(&version);
        Ok(is_replaced.then_some(Replacements { queue_id: queue.id, stored, has_received_one }))
    }

    /// Returns whether the message's own conflict action would discard it in favor of one that waits in the queue.
    pub fn is_kept_out(&self, store: &impl StoreRead, bytes_read: &mut u64) -> StoreResult<bool> {
        if !self.has_action() || self.row.replaces_in(self.queue.id) {
            return Ok(false);
        }
        let message_id = &self.row.content.message_id;
        for sequence in id_index::scan(store, self.queue, key::hash(message_id), 0, CONFLICTS_MAX)? {
            let Some(other) = message_records::find(store, self.queue.id, sequence)? else { continue };
            *bytes_read += LOOKUP_BYTES.max(other.size() as u64);
            let is_waiting = other.content.message_id == *message_id && self.queue.leases.get(sequence).is_none();
            if is_waiting && self.can_run_instead(store, sequence, &other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the message `sequence`, if it has not been delivered, would have kept this one instead of being
    /// stored, had this one been in the queue.
    pub fn is_kept_by(&self, sequence: u64, other: &MessageRecord) -> bool {
        self.is_versioned()
            && !self.has_action()
            && other.content.message_id == self.row.content.message_id
            && other.version_or(sequence) > self.version
            && other.on_conflict_in(self.queue.id).is_some()
            && !other.replaces_in(self.queue.id)
    }

    /// Returns whether the queue has finished a newer version of the message.
    pub fn has_finished_newer(&self, store: &impl StoreRead) -> StoreResult<bool> {
        Ok(self.is_versioned()
            && read(store, key::hash(&self.row.content.message_id))?
                .is_some_and(|tracked| tracked.finished.get(&self.queue.id) > Some(&self.version)))
    }

    /// Returns whether the message may displace, or be displaced by, one that the queue has now.
    pub fn may_conflict(&self) -> bool {
        self.is_versioned() && (self.has_action() || self.queue.newest_version() > self.version)
    }

    /// Returns whether the message `sequence` supersedes this one, provided that it can run.
    pub fn yields_to(&self, sequence: u64, other: &MessageRecord, patterns: &mut RecallPatterns) -> bool {
        // Without the recall permission, a publisher supersedes only messages that asked to be discarded.
        let keeps = self.row.conflict_action == Some(ConflictAction::Keep.into());
        self.is_versioned()
            && other.content.message_id == self.row.content.message_id
            && other.version_or(sequence) > self.version
            && (self.has_action() || other.replaces_in(self.queue.id))
            && (keeps || patterns.allows(other.recall_pattern.as_deref(), &self.queue.name))
    }

    fn has_action(&self) -> bool {
        self.row.on_conflict_in(self.queue.id).is_some()
    }

    fn is_versioned(&self) -> bool {
        let Arrival { queue, row, .. } = self;
        // A dead-letter queue keeps every failure.
        let is_new_letter = !row.deaths.is_empty() && row.deaths.iter().all(|death| death.queue != queue.name);
        !row.content.message_id.is_empty() && (!is_new_letter || self.has_action())
    }

    /// Returns whether a waiting replacement has run. An older body must not follow it, even if it is about to expire.
    fn has_replaced(&self, store: &impl StoreRead, sequence: u64, other: &MessageRecord) -> StoreResult<bool> {
        Ok(other.replaces_in(self.queue.id)
            && messages::locate_unleased(store, self.queue, sequence, other)?.is_some_and(|it| it.ticket.has_run()))
    }

    fn can_run_instead(&self, store: &impl StoreRead, sequence: u64, other: &MessageRecord) -> StoreResult<bool> {
        Ok(self.queue.leases.get(sequence).is_some()
            || messages::locate_unleased(store, self.queue, sequence, other)?.is_some_and(|found| {
                !found.ticket.is_expired(found.position.due_at_ms.max(self.now_ms))
                    && (!found.ticket.routes_due || other.routing_key == self.row.routing_key)
            }))
    }
}
