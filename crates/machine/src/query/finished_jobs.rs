//! Lists the jobs that have left a queue.
//!
//! A scan reads the queue's history backwards until it has enough final events. It then finds the earlier events of
//! those jobs through the history's index, because they have the ID, the attempts and the errors.

use std::collections::{BTreeMap, BTreeSet};

use super::history::HistoryCoverage;
use super::machine::Machine;
use crate::record::{HistoryEvent, HistoryEventKind};
use crate::state::Queue;
use crate::store::{StoreRead, StoreResult};

/// The maximum number of history pages or index rows that one step examines.
const STEP_ROWS_MAX: usize = 128;
/// The size of the rows after which a step stops searching the index.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// The number of history pages after which a scan stops looking for more jobs.
const SCAN_PAGES_MAX: usize = 8192;

/// The position of an event in a queue's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryPosition {
    /// The number of the page.
    pub page: u64,
    /// The index of the event in the page.
    pub event: usize,
}

/// A job that has left its queue. Details are empty if the events that had them have been deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FinishedJob {
    /// The final event.
    pub ending: HistoryEvent,
    /// The message ID.
    pub message_id: String,
    /// The number of the last delivery attempt.
    pub attempts: u32,
    /// The last error that a consumer reported.
    pub last_error: String,
}

impl FinishedJob {
    /// Takes the details that newer events did not have.
    fn add_older(&mut self, event: HistoryEvent) {
        if self.message_id.is_empty() {
            self.message_id = event.message_id;
        }
        if self.attempts == 0 {
            self.attempts = event.attempt;
        }
        if self.last_error.is_empty() {
            self.last_error = event.error;
        }
    }
}

/// A scan for one page of finished jobs. Its public fields are valid once [`FinishedScan::is_done`].
#[derive(Debug, Default)]
pub struct FinishedScan {
    /// The jobs, most recently finished first. There can be fewer than the limit even if `next` is set.
    pub jobs: Vec<FinishedJob>,
    /// The position before which older jobs may be found, or `None` at the start of the history.
    pub next: Option<HistoryPosition>,
    /// The history's coverage during the last step.
    pub coverage: HistoryCoverage,
    outcomes: BTreeSet<HistoryEventKind>,
    limit: usize,
    pages_read: usize,
    /// The indexes in `jobs`, by sequence number, of the jobs whose publish has not been reached.
    unresolved: BTreeMap<u64, usize>,
    /// The page before which the search for their events continues.
    resolve_before: u64,
}

impl FinishedScan {
    /// Starts a scan for at most `limit` jobs that ended with one of `outcomes`, or in any way if it is empty. `before`
    /// is the previous scan's [`FinishedScan::next`].
    pub fn new(outcomes: BTreeSet<HistoryEventKind>, before: Option<HistoryPosition>, limit: usize) -> FinishedScan {
        let next = before.or(Some(HistoryPosition { page: u64::MAX, event: 0 }));
        FinishedScan { next, outcomes, limit, ..FinishedScan::default() }
    }

    /// Returns whether the scan needs no further step.
    pub fn is_done(&self) -> bool {
        self.pending_position().is_none() && self.unresolved.is_empty()
    }

    /// Does a bounded part of the scan. Returns `None` if the queue does not exist.
    pub fn step(mut self, machine: &Machine, store: &impl StoreRead, queue: &str) -> StoreResult<Option<FinishedScan>> {
        let Some(queue) = machine.state.queues.find(queue) else { return Ok(None) };
        self.coverage = machine.history_coverage(queue);
        if self.pending_position().is_some() {
            self.find_endings(store, queue)?;
        } else {
            self.find_details(store, queue)?;
        }
        Ok(Some(self))
    }

    fn pending_position(&self) -> Option<HistoryPosition> {
        self.next.filter(|_| self.jobs.len() < self.limit && self.pages_read < SCAN_PAGES_MAX)
    }

    fn find_endings(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let row = queue.history.row();
        for _ in 0..STEP_ROWS_MAX {
            let Some(before) = self.pending_position() else { break };
            let pages_end = before.page.saturating_add(u64::from(before.event > 0)).min(row.next_page);
            if pages_end <= row.first_page {
                self.next = None;
                break;
            }
            let page = pages_end - 1;
            let mut events = queue.history.events(store, page)?;
            if page == before.page {
                events.truncate(before.event);
            }
            while self.jobs.len() < self.limit
                && let Some(event) = events.pop()
            {
                if event.is_final() && (self.outcomes.is_empty() || self.outcomes.contains(&event.kind())) {
                    self.resolve_before = self.resolve_before.max(pages_end);
                    self.unresolved.insert(event.sequence, self.jobs.len());
                    self.jobs.push(FinishedJob { ending: event, ..FinishedJob::default() });
                }
            }
            self.next = Some(HistoryPosition { page, event: events.len() });
            self.pages_read += 1;
        }
        Ok(())
    }

    fn find_details(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let wanted: BTreeSet<u32> = self.unresolved.keys().map(|&sequence| sequence as u32).collect();
        let row = queue.history.row();
        let mut bytes_read = 0;
        for _ in 0..STEP_ROWS_MAX {
            let before = self.resolve_before.min(row.next_page);
            let mut events = Vec::new();
            if before <= row.first_page {
                self.unresolved.clear();
            }
            if self.unresolved.is_empty() || bytes_read >= STEP_BYTES_MAX {
                break;
            }
            self.resolve_before =
                queue.history.search_segment(store, |it| wanted.contains(&it), before, &mut events, &mut bytes_read)?;
            for event in events.into_iter().filter(|event| event.linked_queue == 0) {
                let Some(&index) = self.unresolved.get(&event.sequence) else { continue };
                if event.kind() == HistoryEventKind::Published {
                    self.unresolved.remove(&event.sequence);
                }
                self.jobs[index].add_older(event);
            }
        }
        Ok(())
    }
}
