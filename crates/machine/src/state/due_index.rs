//! The index of scheduled messages by due time. It also keeps counts per time bucket to speed up forecasts.
//!
//! An index row also serves as the message's release timer.
//!
//! There are three levels of buckets, and each bucket consists of a few hundred buckets of the level below.
//! A queue's counts are stored in pages of consecutive buckets. The number of messages due before a given time is
//! computed by adding up a few hundred buckets, using the widest ones that fit. Messages in the final, partial bucket
//! are counted by scanning the index.

mod count_cache;
mod release_order;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::queue::Queue;
use super::queues::Queues;
use crate::record::{CountPageRecord, Ticket};
use crate::store::{Position, ReadExt, Store, StoreRead, StoreResult, Table, Timer, Value, corrupt, decode, key};
use count_cache::{CountCache, PageId};
use release_order::ReleaseOrder;

/// The bucket width at each level: 4 seconds, 15 minutes and 3 days. Each divides the next. The first divides a minute,
/// and the second every UTC offset in use, so that buckets add up to local minutes, hours and days.
const WIDTHS_MS: [u64; 3] = [4000, 15 * 60_000, 3 * 24 * 3_600_000];

/// The maximum number of messages to count individually when a forecast ends partway through a time bucket. If the
/// bucket holds more messages, the count is estimated.
const EDGE_ROWS_MAX: usize = 10_000;

/// Maintains [`Table::Due`] and [`Table::DueCounts`].
#[derive(Debug, Default)]
pub(crate) struct DueIndex {
    /// Pending changes to the message counts, keyed by queue ID and time bucket (at the finest resolution). The changes
    /// are written after the current log entry has been applied.
    changes: BTreeMap<(u64, u64), i64>,
    cache: CountCache,
    releases: ReleaseOrder,
}

impl DueIndex {
    /// Loads the index. `queues` are the live queues that have scheduled messages, in any order.
    pub(super) fn load<'a>(
        store: &impl StoreRead,
        mut queues: impl Iterator<Item = &'a Queue>,
    ) -> StoreResult<DueIndex> {
        let mut releases = ReleaseOrder::default();
        queues.try_for_each(|queue| releases.load(store, queue))?;
        Ok(DueIndex { releases, ..DueIndex::default() })
    }

    /// Schedules a message.
    pub fn insert(&mut self, store: &mut impl Store, queue: &mut Queue, position: Position, ticket: Ticket) {
        let ranked = position.ranked(ticket.rank_offset);
        if ranked < queue.due.watermark() && !queue.ready.has_released() && queue.garbage.is_empty() {
            queue.due.rewind(ranked);
        }
        queue.due.insert(store, ranked, ticket);
        self.releases.insert(queue, ranked, ticket);
        self.adjust(queue, position.due_at_ms, &ticket, 1);
    }

    /// Removes a message, which must be scheduled.
    pub fn remove(&mut self, store: &mut impl Store, queue: &mut Queue, position: Position, ticket: &Ticket) {
        let ranked = position.ranked(ticket.rank_offset);
        queue.due.remove(store, ticket.priority, ranked);
        self.releases.remove(queue, ticket.priority, ranked);
        self.adjust(queue, position.due_at_ms, ticket, -1);
    }

    /// Removes the [next release](Self::next_release) by advancing its queue's watermark. The message must have no group.
    /// The caller becomes responsible for its row.
    #[inline]
    pub fn release_in_place(&mut self, queue: &mut Queue, position: Position, ticket: &Ticket) {
        queue.due.release_in_place(ticket.priority, position);
        self.releases.remove(queue, ticket.priority, position);
        self.adjust(queue, position.due_at_ms, ticket, -1);
    }

    /// Stops releasing a queue's messages, until the index is loaded again. Their rows remain.
    pub fn cancel_releases(&mut self, queue_id: u64) {
        self.releases.forget(queue_id);
    }

    /// Reverts [`Self::cancel_releases`].
    pub fn resume_releases(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        self.releases.load(store, queue)
    }

    /// Returns a lower bound on the due time of the next release.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.releases.lower_bound().map(|timer| timer.at_ms)
    }

    /// Returns the next message to release, provided that its timer precedes `until`. Does not remove the message.
    pub fn next_release(
        &mut self,
        store: &impl StoreRead,
        queues: &Queues,
        until: Timer,
    ) -> StoreResult<Option<(Timer, Ticket)>> {
        self.releases.first_before(store, queues, until)
    }

    /// Returns whether a queue has a message to release that precedes `until`.
    pub fn has_release_before(&mut self, store: &impl StoreRead, queue: &Queue, until: Position) -> StoreResult<bool> {
        self.releases.has_before(store, queue, until)
    }

    /// Reads the counts that change with a message that is due at `due_ms`, unless they are cached. Ignores the results.
    pub fn look_up_counts(&self, store: &impl StoreRead, queue_id: u64, due_ms: u64) {
        for (level, width_ms) in (0..).zip(WIDTHS_MS) {
            let number = due_ms / width_ms / CountPageRecord::SLOTS;
            if self.cache.get((queue_id, level, number)).is_none() {
                drop(store.get(Table::DueCounts, &key::due_count(queue_id, level, number)));
            }
        }
    }

    fn adjust(&mut self, queue: &mut Queue, due_ms: u64, ticket: &Ticket, by: i64) {
        queue.count_scheduled(due_ms, ticket, by);
        *self.changes.entry((queue.id, due_ms / WIDTHS_MS[0])).or_default() += by;
    }

    /// Writes the pages of counts that the current log entry changed.
    pub(super) fn flush(&mut self, store: &mut impl Store) -> StoreResult<()> {
        let finest = std::mem::take(&mut self.changes);
        for (level, width_ms) in (0..).zip(WIDTHS_MS) {
            let changes = changes_per_bucket(&finest, width_ms);
            let page_of = |change: &Change| (change.queue_id, level, change.bucket / CountPageRecord::SLOTS);
            for in_page in changes.chunk_by(|one, next| page_of(one) == page_of(next)) {
                self.update_page(store, page_of(&in_page[0]), in_page)?;
            }
        }
        Ok(())
    }

    fn update_page(&mut self, store: &mut impl Store, id: PageId, changes: &[Change]) -> StoreResult<()> {
        let (queue_id, level, number) = id;
        let row_key = key::due_count(queue_id, level, number);
        let mut page = match self.cache.get(id) {
            Some(cached) => cached.clone(),
            None => store.get(Table::DueCounts, &row_key)?.map(decode_page).transpose()?.unwrap_or_default(),
        };

        for change in changes {
            page.add(change.bucket % CountPageRecord::SLOTS, change.by);
        }

        if page.is_empty() {
            self.cache.remove(id);
            store.delete(Table::DueCounts, &row_key);
        } else {
            page.shrink_to_fit();
            let page = Arc::new(page);
            self.cache.insert(id, Arc::clone(&page));
            store.put(Table::DueCounts, &row_key, page);
        }
        Ok(())
    }
}

/// A change to the count of one bucket.
struct Change {
    queue_id: u64,
    bucket: u64,
    by: i64,
}

/// Adds up [`DueIndex::changes`] in buckets of the given width. The result is sorted, and omits the sums that are 0.
fn changes_per_bucket(finest: &BTreeMap<(u64, u64), i64>, width_ms: u64) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    for (&(queue_id, finest_bucket), &by) in finest {
        let bucket = finest_bucket / (width_ms / WIDTHS_MS[0]);
        match changes.last_mut() {
            Some(last) if last.queue_id == queue_id && last.bucket == bucket => last.by += by,
            _ => changes.push(Change { queue_id, bucket, by }),
        }
    }
    changes.retain(|change| change.by != 0);
    changes
}

/// One level of stored counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resolution(u8);

impl Resolution {
    pub const COARSEST: Resolution = Resolution(WIDTHS_MS.len() as u8 - 1);

    /// Returns the coarsest level at which a bucket starts at each of `times_ms`, or else the finest level.
    pub fn aligned_with(times_ms: &[u64]) -> Resolution {
        let is_aligned = |width_ms: &u64| times_ms.iter().all(|at_ms| at_ms.is_multiple_of(*width_ms));
        Resolution(WIDTHS_MS.iter().rposition(is_aligned).unwrap_or(0) as u8)
    }

    /// Returns the level below this one.
    pub fn finer(self) -> Option<Resolution> {
        self.0.checked_sub(1).map(Resolution)
    }

    pub fn width_ms(self) -> u64 {
        WIDTHS_MS[usize::from(self.0)]
    }

    /// Calls `visit` with the start time and count of each non-empty bucket. Both ends of `range_ms` are rounded down
    /// to the start of a bucket.
    pub fn for_each(
        self,
        store: &impl StoreRead,
        queue_id: u64,
        range_ms: Range<u64>,
        mut visit: impl FnMut(u64, u64),
    ) -> StoreResult<()> {
        let buckets = range_ms.start / self.width_ms()..range_ms.end / self.width_ms();
        if buckets.is_empty() {
            return Ok(());
        }

        let from = key::due_count(queue_id, self.0, buckets.start / CountPageRecord::SLOTS);
        let to = key::due_count(queue_id, self.0, buckets.end.div_ceil(CountPageRecord::SLOTS));
        store.for_each_in(Table::DueCounts, &from, &to, |row_key, value| {
            let first_bucket = key::parse_due_count(row_key)? * CountPageRecord::SLOTS;
            for (slot, count) in decode_page(value)?.counts() {
                let bucket = first_bucket + slot;
                if buckets.contains(&bucket) {
                    visit(bucket * self.width_ms(), count);
                }
            }
            Ok(())
        })
    }
}

/// Returns the number of messages in a queue that are due before `before_ms`, and whether that number is exact.
pub fn due_before(store: &impl StoreRead, queue: &Queue, before_ms: u64) -> StoreResult<(u64, bool)> {
    let mut total = 0_u64;
    let mut from_ms = 0;
    for (level, width_ms) in WIDTHS_MS.iter().enumerate().rev() {
        let add = |_, count| total = total.saturating_add(count);
        Resolution(level as u8).for_each(store, queue.id, from_ms..before_ms, add)?;
        from_ms = before_ms / width_ms * width_ms;
    }
    if from_ms == before_ms {
        return Ok((total, true));
    }
    let mut in_bucket = 0;
    let bucket_ms = from_ms..from_ms.saturating_add(WIDTHS_MS[0]);
    Resolution(0).for_each(store, queue.id, bucket_ms, |_, count| in_bucket = count)?;
    if in_bucket > EDGE_ROWS_MAX as u64 {
        let share = u128::from(in_bucket) * u128::from(before_ms - from_ms) / u128::from(WIDTHS_MS[0]);
        return Ok((total.saturating_add(u64::try_from(share).unwrap_or(in_bucket)), false));
    }
    let [from, until] = [from_ms, before_ms].map(|due_at_ms| Position { due_at_ms, sequence: 0 });
    for priority in queue.due.priorities().filter(|_| in_bucket > 0) {
        total = total.saturating_add(queue.due.scan(store, priority, from, until, EDGE_ROWS_MAX)?.len() as u64);
    }
    Ok((total, true))
}

fn decode_page(value: Value) -> StoreResult<CountPageRecord> {
    let page: CountPageRecord = decode(Table::DueCounts, value)?;
    if !page.is_valid() {
        return Err(corrupt(
            Table::DueCounts,
            format!("a page has counts beyond its {} slots", CountPageRecord::SLOTS),
        ));
    }
    Ok(page)
}
