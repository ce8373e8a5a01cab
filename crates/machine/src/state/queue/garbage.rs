//! Defers the deletion of delayed messages' rows until a burst has been delivered.
//!
//! Dispatch, acks and delayed routing only list the rows that they make obsolete. If the queue is keeping up, those rows
//! are deleted at the end of the log entry. Otherwise, the list is stored as a *page*, and a *sweep* deletes them later.
//!
//! Lookups need not consult the pages. A message exists only if an index row or a lease gives it a state, and a `Due`
//! row behind the cursor gives it none. Only the ID index must hide its obsolete rows, because its lookups are limited
//! in length.

use super::obsolete_ids::ObsoleteIds;
use crate::limits::{GARBAGE_MAX, SWEEP_DELAY_MS_MAX};
use crate::record::{AcknowledgedRecord, DispatchedRecord, GarbagePageRecord, GarbageRecord, QueueKind};
use crate::state::clock::Clock;
use crate::state::meta::Meta;
use crate::state::timers::Timers;
use crate::store::{
    Position, ReadExt, RecordKey, Store, StoreRead, StoreResult, Table, Timer, TimerKind, WriteExt, corrupt, key,
};

/// The number of entries from which one log entry counts as part of a burst, even if it leaves no backlog.
const BURST_ENTRIES_MIN: usize = 128;
/// The interval at which a sweep checks whether dispatch has caught up.
const CHECK_INTERVAL_MS: u64 = 1000;
/// The number of entries after which a step of a sweep reads no further page.
const STEP_ENTRIES: usize = 4000;
/// The maximum number of pages in a step of a sweep.
const STEP_PAGES_MAX: usize = 500;

/// The obsolete rows of one queue.
#[derive(Debug)]
pub(crate) struct Garbage {
    queue_id: u64,
    row: GarbageRecord,
    /// The rows that the current log entry has made obsolete.
    pending: GarbagePageRecord,
    ids: ObsoleteIds,
}

impl Garbage {
    pub(super) fn restore(queue_id: u64, kind: QueueKind, row: Option<GarbageRecord>) -> Garbage {
        Garbage {
            queue_id,
            row: row.unwrap_or_default(),
            pending: GarbagePageRecord::default(),
            ids: ObsoleteIds::new(kind),
        }
    }

    /// Reads the IDs from the stored pages.
    pub(in crate::state) fn load(&mut self, store: &impl StoreRead) -> StoreResult<()> {
        for number in self.row.first_page..self.row.next_page {
            self.read(store, number)?.acknowledged.iter().for_each(|it| self.ids.insert(it));
        }
        Ok(())
    }

    pub(super) fn record(&self) -> Option<GarbageRecord> {
        (self.row.next_page > 0).then_some(self.row)
    }

    pub fn is_empty(&self) -> bool {
        !self.has_pages() && self.pending.entries() == 0
    }

    /// Returns the numbers of the stored pages.
    pub fn pages(&self) -> std::ops::Range<u64> {
        self.row.first_page..self.row.next_page
    }

    pub fn ids(&self) -> &ObsoleteIds {
        &self.ids
    }

    /// Adds the `Due` row of a message that was released in place, and has been dispatched or routed.
    #[inline]
    pub fn add_dispatched(&mut self, priority: u32, Position { due_at_ms, sequence }: Position) {
        self.pending.dispatched.push(DispatchedRecord { priority, due_at_ms, sequence });
    }

    /// Adds the rows of a message. Its ID must [have room](ObsoleteIds::has_room).
    #[inline]
    pub(in crate::state) fn add_acknowledged(&mut self, message: AcknowledgedRecord) {
        self.ids.insert(&message);
        self.pending.acknowledged.push(message);
    }

    /// Stores or deletes the garbage of the current log entry.
    pub(in crate::state) fn flush(
        &mut self,
        store: &mut impl Store,
        meta: &mut Meta,
        timers: &mut Timers,
        clock: &Clock,
        has_backlog: bool,
    ) -> StoreResult<()> {
        if self.pending.entries() == 0 {
            return Ok(());
        }
        let page = std::mem::take(&mut self.pending);
        let is_burst = has_backlog || page.entries() >= BURST_ENTRIES_MIN;
        if !is_burst || is_urgent(meta) {
            self.delete(store, page);
            return Ok(());
        }
        if !self.has_pages() {
            self.row.since_ms = clock.elapsed_ms();
        }
        store.put_record(Table::Garbage, &key::message(self.queue_id, self.row.next_page), &page);
        self.row.next_page += 1;
        meta.adjust_garbage(page.entries() as i64);
        self.row.timer_ms = timers.wake_within(store, clock, self.timer(), CHECK_INTERVAL_MS)?;
        Ok(())
    }

    /// Runs one step of a sweep, unless a backlog postpones it, and sets the timer for the next step. Returns the
    /// number of entries that it has deleted.
    pub fn sweep(
        &mut self,
        store: &mut impl Store,
        meta: &mut Meta,
        timers: &mut Timers,
        clock: &Clock,
        has_backlog: bool,
    ) -> StoreResult<usize> {
        Timers::cancel_window(store, self.timer())?;
        self.row.timer_ms = 0;
        let is_postponed = has_backlog
            && !is_urgent(meta)
            && clock.elapsed_ms().saturating_sub(self.row.since_ms) < SWEEP_DELAY_MS_MAX;
        let batch = if is_postponed { GarbagePageRecord::default() } else { self.take_batch(store, meta)? };
        let deleted = batch.entries();
        self.delete(store, batch);
        if self.has_pages() {
            let wait_ms = if is_postponed { CHECK_INTERVAL_MS } else { 0 };
            self.row.timer_ms = timers.wake_within(store, clock, self.timer(), wait_ms)?;
        }
        Ok(deleted)
    }

    /// Removes the oldest pages, and returns their entries with the pending ones.
    fn take_batch(&mut self, store: &mut impl Store, meta: &mut Meta) -> StoreResult<GarbagePageRecord> {
        let mut batch = std::mem::take(&mut self.pending);
        for number in (self.row.first_page..self.row.next_page).take(STEP_PAGES_MAX) {
            let page = self.read(store, number)?;
            store.delete(Table::Garbage, &key::message(self.queue_id, number));
            self.row.first_page += 1;
            meta.adjust_garbage(-(page.entries() as i64));
            batch.dispatched.extend(page.dispatched);
            batch.acknowledged.extend(page.acknowledged);
            if batch.entries() >= STEP_ENTRIES {
                break;
            }
        }
        Ok(batch)
    }

    /// Deletes rows in the key order of each table, which is the cheapest order for the store.
    fn delete(
        &mut self,
        store: &mut impl Store,
        GarbagePageRecord { dispatched, mut acknowledged }: GarbagePageRecord,
    ) {
        let queue = self.queue_id;
        for DispatchedRecord { priority, due_at_ms, sequence } in dispatched {
            store.delete(Table::Due, &key::ready(queue, key::priority(priority), Position { due_at_ms, sequence }));
        }
        acknowledged.sort_unstable_by_key(|it| (it.key_due_ms, it.sequence));
        for it in &acknowledged {
            store.delete(Table::Messages, &RecordKey { queue, due_ms: it.key_due_ms, sequence: it.sequence }.encode());
        }
        acknowledged.sort_unstable_by_key(|it| it.sequence);
        for it in &acknowledged {
            store.delete(Table::Places, &key::message(queue, it.sequence));
        }
        acknowledged.retain(|it| self.ids.tracks(it));
        acknowledged.sort_unstable_by_key(|it| it.message_id);
        for it in &acknowledged {
            if it.message_id != 0 {
                store.delete(Table::MessageIds, &key::message_id(queue, it.message_id, it.sequence));
            }
            self.ids.remove(it);
        }
    }

    fn has_pages(&self) -> bool {
        self.row.first_page < self.row.next_page
    }

    fn read(&self, store: &impl StoreRead, number: u64) -> StoreResult<GarbagePageRecord> {
        let missing = || corrupt(Table::Garbage, format!("page {number} of queue {} is missing", self.queue_id));
        store.get_record(Table::Garbage, &key::message(self.queue_id, number))?.ok_or_else(missing)
    }

    fn timer(&self) -> Timer {
        Timer { at_ms: self.row.timer_ms, kind: TimerKind::Sweep, queue: self.queue_id, sequence: 0 }
    }
}

/// Returns whether space or memory is too scarce to defer deletions.
fn is_urgent(meta: &Meta) -> bool {
    let limits = meta.storage_limits();
    meta.row().garbage >= GARBAGE_MAX || limits.is_at_watermark || limits.is_disk_critical
}
