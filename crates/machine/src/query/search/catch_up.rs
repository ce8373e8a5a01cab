//! The passes that find the messages which have moved between queues during a search.

use super::counted::Verdict;
use super::{RESOLVE_BYTES_MAX, Search, SearchPurpose, may_match, sequence_range};
use crate::query::machine::Machine;
use crate::record::{MessageRecord, QueueKind};
use crate::store::{RecordKey, StoreRead, StoreResult};

/// The number of steps for which the catch-up pass waits for messages that are between two queues.
const CATCH_UP_WAITS_MAX: u32 = 1000;
/// The number of catch-up passes after which the search ends, even if it may have missed a message.
const CATCH_UP_PASSES_MAX: u32 = 16;
/// The number of new records up to which a pass is read in one step, so that none can move meanwhile.
const ATOMIC_PASS_RECORDS_MAX: u64 = 128;
/// The number of new records after which no further pass starts, unless the first pass was longer. Each pass is longer
/// than the one before if publishers outpace the search.
const CATCH_UP_RECORDS_MAX: u64 = 1_000_000;

impl Search {
    /// Returns whether a new record belongs to a message that had left its earlier queue before the search got there.
    /// If that is unknown, marks the search as incomplete.
    pub(super) fn was_missed(&mut self, at: RecordKey, record: &MessageRecord) -> bool {
        if !(1..=self.last_sequence).contains(&record.version) {
            return false;
        }
        match self.purpose {
            SearchPurpose::Remove => true,
            // A mutation does not route held messages, so it cannot have changed a routed message before.
            SearchPurpose::Mutate | SearchPurpose::Retry if record.moved_from.is_none() => true,
            _ => {
                let verdict = self.counted.trace(at, record, self.last_sequence);
                self.has_moved_match |= matches!(verdict, Verdict::Counted);
                self.may_be_incomplete |= matches!(verdict, Verdict::Unknown);
                matches!(verdict, Verdict::Missed)
            }
        }
    }

    /// Starts a pass over the records that were added during the previous one, or ends the search. `allows` is asked
    /// about each new queue, as in [`Self::start`].
    pub fn catch_up(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        allows: impl FnMut(&str, bool) -> bool,
    ) -> StoreResult<()> {
        let queues = &machine.state.queues;
        let last_sequence = machine.state.meta.row().last_sequence;
        if queues.any_deferred() {
            if self.catch_up_waits < CATCH_UP_WAITS_MAX {
                self.catch_up_waits += 1;
                return Ok(());
            }
            self.may_be_incomplete = true;
        } else if !self.deferred.is_empty() {
            self.candidates.extend(self.deferred.drain(..));
            return Ok(());
        }
        let is_settled =
            self.is_catching_up() && self.watched.iter().all(|(id, before)| self.exits(machine, *id) == *before);
        let is_outpaced = self.is_catching_up() && self.examined > self.total + self.total.max(CATCH_UP_RECORDS_MAX);
        if is_settled || is_outpaced || self.catch_up_passes == CATCH_UP_PASSES_MAX {
            self.may_be_incomplete |= !is_settled;
            self.is_done = true;
            return Ok(());
        }
        self.catch_up_passes += 1;
        self.counted.end_pass();
        self.add_new_queues(machine, allows);
        let mut grown = Vec::new();
        let mut added = 0;
        let watches_replacements = self.watches_replacements();
        for (&id, published) in &mut self.published {
            let Some(queue) = queues.live(id) else { continue };
            if queue.totals.published > *published && may_match(&self.filter, self.purpose, queue) {
                let range = sequence_range(id, self.covered_sequence + 1, last_sequence);
                if watches_replacements && queue.totals.replaced > 0 {
                    self.new_places.push_back(range.clone());
                }
                self.ranges.push_back(range);
                grown.push(id);
                added += queue.totals.published - *published;
            }
            *published = queue.totals.published;
        }
        self.covered_sequence = last_sequence;
        if added <= ATOMIC_PASS_RECORDS_MAX && self.read_pass(store)? {
            grown = self.candidates.iter().filter(|it| !it.is_late).map(|it| it.at.queue).collect();
        }
        self.watched = grown.into_iter().map(|id| (id, self.exits(machine, id))).collect();
        Ok(())
    }

    /// Returns the number of a queue's messages whose jobs have continued in new records.
    fn exits(&self, machine: &Machine, id: u64) -> Option<u64> {
        let queue = machine.state.queues.live(id)?;
        Some(queue.departures() + if self.watches_replacements() { queue.totals.replaced } else { 0 })
    }

    /// Extends the search to the queues that were created during the previous pass.
    fn add_new_queues(&mut self, machine: &Machine, mut allows: impl FnMut(&str, bool) -> bool) {
        let known = std::mem::replace(&mut self.last_queue, machine.state.meta.row().last_queue);
        for &id in machine.state.queues.names().values().filter(|id| **id > known) {
            let queue = &machine.state.queues[id];
            let is_in_scope = self.spans_queues && allows(&queue.name, may_match(&self.filter, self.purpose, queue));
            if is_in_scope {
                self.scope.insert(id);
            }
            if is_in_scope || queue.kind() == QueueKind::Holding {
                self.published.insert(id, 0);
            }
        }
    }

    /// Reads as many bytes of the pass as one step may. Returns whether it has reached the end.
    fn read_pass(&mut self, store: &impl StoreRead) -> StoreResult<bool> {
        let mut bytes_read = 0;
        while bytes_read < RESOLVE_BYTES_MAX {
            let Some((table, range)) = self.next_read() else { return Ok(true) };
            let rows = store.scan(table, &range.start, &range.end, 1)?;
            bytes_read += rows.last().map_or(0, |(_, value)| value.size() as u64);
            let last = rows.last().map(|(row_key, _)| row_key.clone());
            self.sift(store, rows, last)?;
        }
        Ok(false)
    }
}
