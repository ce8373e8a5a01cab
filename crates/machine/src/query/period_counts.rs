//! Adds up a queue's stored counts per period of local time.
//!
//! A long range is read from the coarsest level. Only a count that straddles the edge of a period is replaced by the
//! finer counts within it. Edges are whole minutes, so none divides a count of the finest level.

use std::ops::Range;

use crate::recurrence::periods::Periods;
use crate::state::{Queue, Resolution};
use crate::store::{StoreRead, StoreResult};

/// The number of stored counts that one read can cover.
const COUNTS_MAX: u64 = 4096;
/// The number of scheduled messages from which a queue counts as large. A smaller queue has few counts at every level.
const LARGE_QUEUE_MESSAGES: u64 = 256;
/// The cost of positioning an iterator, in counts.
const SEEK_COST: u64 = 10;

/// A range of one queue's counts at one level.
#[derive(Debug)]
struct Read {
    queue_id: u64,
    resolution: Resolution,
    range_ms: Range<u64>,
}

/// The reads that remain to count some queues. It grows by at most one read per level and edge.
#[derive(Debug)]
pub(super) struct PeriodCounts {
    /// The coarsest level of which no count straddles an edge.
    aligned: Resolution,
    pending: Vec<Read>,
}

impl PeriodCounts {
    /// Creates an empty list. Every method must be given the same `periods`.
    pub fn new(periods: &Periods) -> PeriodCounts {
        PeriodCounts { aligned: Resolution::aligned_with(periods.edges_ms()), pending: Vec::new() }
    }

    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Adds a queue to count.
    pub fn push(&mut self, queue: &Queue, periods: &Periods) {
        let range_ms = periods.range_ms();
        let scheduled = queue.counts().scheduled;
        let is_large = scheduled >= LARGE_QUEUE_MESSAGES;
        let is_long = (range_ms.end - range_ms.start) / self.aligned.width_ms() > COUNTS_MAX;
        let resolution = if is_large && is_long { Resolution::COARSEST } else { self.aligned };
        if scheduled > 0 && !range_ms.is_empty() {
            self.pending.push(Read { queue_id: queue.id, resolution, range_ms });
        }
    }

    /// Performs one read, and returns its cost in counts. Calls `add` with the index of a period and a number of messages.
    pub fn read_next(
        &mut self,
        store: &impl StoreRead,
        periods: &Periods,
        mut add: impl FnMut(usize, u64),
    ) -> StoreResult<u64> {
        let Some(Read { queue_id, resolution, range_ms }) = self.pending.pop() else { return Ok(0) };
        let width_ms = resolution.width_ms();
        let mut cost = SEEK_COST;
        let widened_ms = range_ms.start..range_ms.end.next_multiple_of(width_ms);
        let visit = |start_ms: u64, count: u64| {
            cost += 1;
            let end_ms = start_ms.saturating_add(width_ms);
            if let Some(period) = periods.containing(start_ms..end_ms) {
                add(period, count);
            } else if let Some(resolution) = resolution.finer() {
                let range_ms = start_ms.max(range_ms.start)..end_ms.min(range_ms.end);
                self.pending.push(Read { queue_id, resolution, range_ms });
            }
        };
        resolution.for_each(store, queue_id, widened_ms, visit)?;
        Ok(cost)
    }
}
