//! The index of scheduled messages by due time. It also keeps counts per time bucket to speed up forecasts.
//!
//! An index row also serves as the message's release timer.
//!
//! There are three levels of buckets, and each bucket consists of a few hundred buckets of the level below.
//! A count is stored for each of a queue's non-empty buckets. The number of messages due before a given time is
//! computed by adding up a few hundred buckets, using the widest ones that fit. Messages in the final, partial bucket
//! are counted by scanning the index.

mod count_cache;
mod range_cache;
mod release_order;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::queue::Queue;
use super::queues::Queues;
use crate::record::{CountRecord, Ticket, encode};
use crate::store::{Position, ReadExt, Store, StoreRead, StoreResult, Table, Timer, decode, key};
use count_cache::{Bucket, CountCache};
use range_cache::{RangeCache, Series};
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
    /// The mutex is never contended. It lets a read fill the cache.
    ranges: Mutex<RangeCache>,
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
        self.ranges().forget(queue_id);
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

    /// Like [`Resolution::for_each`], but caches the counts. Use it for a range that can have many non-empty buckets.
    pub fn for_each_cached(
        &self,
        store: &impl StoreRead,
        queue_id: u64,
        resolution: Resolution,
        range_ms: Range<u64>,
        mut visit: impl FnMut(u64, u64),
    ) -> StoreResult<()> {
        let (series, buckets, mut ranges) = ((queue_id, resolution.0), resolution.buckets(range_ms), self.ranges());
        let counts = ranges.counts(series, buckets.clone(), |missing, add| read_counts(store, series, missing, add))?;
        for (number, count) in buckets.zip(counts).filter(|(_, count)| **count > 0) {
            visit(number * resolution.width_ms(), *count);
        }
        Ok(())
    }

    fn ranges(&self) -> MutexGuard<'_, RangeCache> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn adjust(&mut self, queue: &mut Queue, due_ms: u64, ticket: &Ticket, by: i64) {
        queue.count_scheduled(due_ms, ticket, by);
        *self.changes.entry((queue.id, due_ms / WIDTHS_MS[0])).or_default() += by;
    }

    /// Writes the bucket counts that the current log entry changed.
    pub(super) fn flush(&mut self, store: &mut impl Store) -> StoreResult<()> {
        let mut changes: BTreeMap<Bucket, i64> = BTreeMap::new();
        for ((queue_id, shortest), by) in std::mem::take(&mut self.changes) {
            for (level, width_ms) in WIDTHS_MS.iter().enumerate() {
                let bucket = shortest / (width_ms / WIDTHS_MS[0]);
                *changes.entry((queue_id, level as u8, bucket)).or_default() += by;
            }
        }
        let ranges = self.ranges.get_mut().unwrap_or_else(PoisonError::into_inner);
        for (bucket @ (queue_id, level, number), by) in changes.into_iter().filter(|(_, by)| *by != 0) {
            let row_key = key::due_count(queue_id, level, number);
            let before = self.cache.get(bucket).map_or_else(|| count(store, &row_key), Ok)?;
            let after = before.saturating_add_signed(by);
            self.cache.set(bucket, after);
            ranges.update((queue_id, level), number, after);
            match after {
                0 => store.delete(Table::DueCounts, &row_key),
                count => store.put(Table::DueCounts, &row_key, encode(&CountRecord { count })),
            }
        }
        Ok(())
    }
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
        let visit_bucket = |number: u64, count| visit(number.saturating_mul(self.width_ms()), count);
        read_counts(store, (queue_id, self.0), self.buckets(range_ms), visit_bucket)
    }

    fn buckets(self, range_ms: Range<u64>) -> Range<u64> {
        range_ms.start / self.width_ms()..range_ms.end / self.width_ms()
    }
}

/// Calls `visit` with the number and count of each non-empty bucket in `buckets`.
fn read_counts(
    store: &impl StoreRead,
    (queue_id, level): Series,
    buckets: Range<u64>,
    mut visit: impl FnMut(u64, u64),
) -> StoreResult<()> {
    let [from, to] = [buckets.start, buckets.end].map(|number| key::due_count(queue_id, level, number));
    store.for_each_in(Table::DueCounts, &from, &to, |row_key, value| {
        visit(key::parse_due_count(row_key)?, decode::<CountRecord>(Table::DueCounts, value)?.count);
        Ok(())
    })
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
    let in_bucket = count(store, &key::due_count(queue.id, 0, before_ms / WIDTHS_MS[0]))?;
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

fn count(store: &impl StoreRead, row_key: &[u8]) -> StoreResult<u64> {
    Ok(store.get_record::<CountRecord>(Table::DueCounts, row_key)?.unwrap_or_default().count)
}
