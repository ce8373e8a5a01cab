//! Counts the messages that delayed exchanges hold for a queue, with a bounded number of reads.

use std::ops::Range;

use crate::command::Filter;
use crate::limits::{HELD_SCAN_MAX, HOLDING_QUEUES_MAX, QUERY_READ_BYTES_MAX};
use crate::state::{Contents, Entry, Held, IndexRow, MessageState, Queue, Queues, due_before, scan_due};
use crate::store::{StoreRead, StoreResult, key};

/// The held messages of one queue in a range of due times. The earliest ones are routed one by one, and serve as a
/// sample for the rest.
#[derive(Debug, Default)]
pub(super) struct HeldCount {
    /// The holding queues whose stored counts apply, because all their messages go to the queue.
    pub whole: Vec<u64>,
    /// The other holding queues.
    pub sampled: Vec<u64>,
    /// Whether some holding queues were omitted.
    pub is_truncated: bool,
    /// The due times of the sample, in order.
    examined: Vec<u64>,
    /// Those of `examined` that go to the queue.
    matched: Vec<u64>,
    /// The due time from which messages are missing from the sample.
    complete_before_ms: u64,
}

impl HeldCount {
    pub fn new(store: &impl StoreRead, contents: Contents<'_>, range_ms: Range<u64>) -> StoreResult<HeldCount> {
        HeldCount::visiting(store, contents, range_ms, |_| false, |_, _| Ok(()))
    }

    /// Like [`Self::new`], but always samples the holding queues that pass `needs_sample`. Calls `visit` with each match
    /// and the number of bytes read so far.
    pub fn visiting(
        store: &impl StoreRead,
        contents: Contents<'_>,
        range_ms: Range<u64>,
        needs_sample: impl Fn(&Queue) -> bool,
        mut visit: impl FnMut(Held, &mut u64) -> StoreResult<()>,
    ) -> StoreResult<HeldCount> {
        let holdings = contents.holding_queues();
        let is_truncated = holdings.len() > HOLDING_QUEUES_MAX;
        let mut count = HeldCount { is_truncated, complete_before_ms: u64::MAX, ..HeldCount::default() };
        for id in holdings.into_iter().take(HOLDING_QUEUES_MAX) {
            let is_whole = !needs_sample(&contents.queues[id]) && contents.takes_all(id);
            if is_whole { &mut count.whole } else { &mut count.sampled }.push(id);
        }
        let filter = Filter { due_from_ms: range_ms.start, due_before_ms: range_ms.end, ..Filter::default() };
        let mut bytes_read = 0;
        for row in scan_due(store, contents.queues.select(&count.sampled), &filter, &[], HELD_SCAN_MAX + 1)? {
            let due_ms = key::parse_position(&row.0).map_or(0, |position| position.due_at_ms);
            if count.examined.len() == HELD_SCAN_MAX || bytes_read >= QUERY_READ_BYTES_MAX {
                count.complete_before_ms = due_ms;
                break;
            }
            count.examined.push(due_ms);
            let row = IndexRow::new(contents.queue_id, MessageState::Scheduled, row)?;
            if let Some(Entry::Held(held)) = contents.read(store, row, &mut bytes_read)? {
                count.matched.push(due_ms);
                visit(*held, &mut bytes_read)?;
            }
        }
        Ok(count)
    }

    /// Returns whether the sample has every message of the sampled queues that is due before `until_ms`.
    pub fn covers(&self, until_ms: u64) -> bool {
        until_ms <= self.complete_before_ms
    }

    /// Returns the queue's share of the `total` messages that the sampled queues have in `range_ms`.
    pub fn share(&self, range_ms: Range<u64>, total: u64) -> u64 {
        let [examined, matched] = [&self.examined, &self.matched].map(|times| {
            (times.partition_point(|at| *at < range_ms.end) - times.partition_point(|at| *at < range_ms.start)) as u64
        });
        matched + extrapolate(total.saturating_sub(examined), self.matched.len() as u64, self.examined.len() as u64)
    }

    /// Returns the number of messages that are due before `until_ms`, and whether it is exact. The range must start at 0.
    pub fn due_before(&self, store: &impl StoreRead, queues: &Queues, until_ms: u64) -> StoreResult<(u64, bool)> {
        let (whole, is_exact) = sum_due(store, queues, &self.whole, until_ms)?;
        let total = if self.covers(until_ms) { 0 } else { sum_due(store, queues, &self.sampled, until_ms)?.0 };
        Ok((
            whole.saturating_add(self.share(0..until_ms, total)),
            is_exact && self.covers(until_ms) && !self.is_truncated,
        ))
    }
}

/// Returns the number of messages in several queues that are due before `until_ms`, and whether it is exact.
pub(super) fn sum_due(
    store: &impl StoreRead,
    queues: &Queues,
    queue_ids: &[u64],
    until_ms: u64,
) -> StoreResult<(u64, bool)> {
    queue_ids.iter().try_fold((0_u64, true), |(sum, all_exact), id| {
        due_before(store, &queues[*id], until_ms)
            .map(|(count, is_exact)| (sum.saturating_add(count), all_exact && is_exact))
    })
}

/// Returns `rest * hits / tries`, rounded up.
pub(super) fn extrapolate(rest: u64, hits: u64, tries: u64) -> u64 {
    rest.saturating_mul(hits).div_ceil(tries.max(1))
}
