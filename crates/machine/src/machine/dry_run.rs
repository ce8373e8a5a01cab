//! Dry runs of bulk mutations and redrives, which count the affected messages without changing them.

use super::core::Machine;
use crate::command::{MutateMatching, Mutation, RedriveMatching};
use crate::limits::{MUTATE_STEP_MAX, QUERY_READ_BYTES_MAX};
use crate::reply::Reply;
use crate::state::versions::Arrival;
use crate::state::{FilterScan, Phase, Plan, RecallPatterns, State};
use crate::store::{StoreRead, StoreResult};

impl Machine {
    /// Counts the messages that one batch of a bulk mutation would affect at cluster time `now_ms`, without changing
    /// them.
    ///
    /// The dry run examines no more messages than the real command, and returns the same kind of reply, including the
    /// cursor for the next batch. Messages published after the first batch are not counted.
    pub fn count_matching(&self, store: &impl StoreRead, command: &MutateMatching, now_ms: u64) -> StoreResult<Reply> {
        let scan = FilterScan::mutation(&self.state.queues, &self.state.meta, now_ms, command);
        scan.map_or_else(|refusal| Ok(Reply::Refused(refusal)), |scan| count(store, &self.state, scan, now_ms))
    }

    /// Counts the messages that one batch of a redrive would move. Does not check the limits of the target queues.
    pub fn count_redrive(&self, store: &impl StoreRead, command: &RedriveMatching, now_ms: u64) -> StoreResult<Reply> {
        let scan = FilterScan::redrive(&self.state.queues, &self.state.meta, now_ms, command);
        scan.map_or_else(|refusal| Ok(Reply::Refused(refusal)), |scan| count(store, &self.state, scan, now_ms))
    }
}

fn count(store: &impl StoreRead, state: &State, mut scan: FilterScan<'_>, now_ms: u64) -> StoreResult<Reply> {
    let mut patterns = RecallPatterns::default();
    let (queues, upstream) = (&state.queues, state.upstream(scan.queue_id));
    while let Some(page) = scan.next_page(store, upstream)? {
        for row in page {
            let found = match scan.phase() {
                phase if phase.is_upstream() => scan.visit_held(store, upstream, now_ms, row)?.map(|held| held.found),
                _ => scan.visit(store, queues, now_ms, row)?,
            };
            let destination = match (scan.plan, scan.phase()) {
                (Plan::Redrive(to), _) => Some(to),
                // A retry meets the same newer messages as a redrive to the message's own queue.
                (Plan::Mutate(Mutation::Reschedule(_)), Phase::Failed) => Some(None),
                _ => None,
            };
            let is_affected = match (found, destination) {
                (Some(found), Some(to)) => match scan.redrive_target(store, queues, &found, to)? {
                    Some((target, row)) => {
                        let arrival = Arrival { queue: &queues[target], row: &row, version: row.version, now_ms };
                        !scan.is_superseded(store, &mut patterns, &arrival)?
                    }
                    None => false,
                },
                (found, _) => found.is_some(),
            };
            scan.progress.mutated += u64::from(is_affected);
            if scan.progress.examined >= MUTATE_STEP_MAX as u64 || scan.progress.bytes_read >= QUERY_READ_BYTES_MAX {
                return Ok(scan.reply(true));
            }
        }
    }
    Ok(scan.reply(false))
}
