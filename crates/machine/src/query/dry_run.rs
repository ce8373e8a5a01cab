//! Dry runs of bulk mutations and moves, which count the affected messages without changing them.

use super::machine::Machine;
use crate::command::{MoveMatching, MutateMatching};
use crate::limits::{MUTATE_STEP_MAX, QUERY_READ_BYTES_MAX};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::mutation_rules::{Context, Reserved};
use crate::state::{Contents, FilterScan, RecallPatterns, Visit};
use crate::store::{StoreRead, StoreResult};

/// The state that the batches of one dry run share. It has an entry for each queue, and for each ID that several failed
/// jobs share in a queue that resolves conflicts.
#[derive(Debug, Default)]
pub struct DryRun {
    reserved: Reserved,
}

impl DryRun {
    /// Counts the messages that one batch of a bulk mutation would affect at cluster time `now_ms`.
    ///
    /// The dry run examines no more messages than the real command, and returns the same kind of reply, including the
    /// cursor for the next batch. Messages published after the first batch are not counted.
    pub fn count_mutation(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        command: &MutateMatching,
        now_ms: u64,
    ) -> StoreResult<Reply> {
        let scan = FilterScan::mutation(&machine.state.queues, &machine.state.meta, now_ms, command);
        self.count(machine, store, scan, now_ms)
    }

    /// Like [`Self::count_mutation`], for a move.
    pub fn count_move(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        command: &MoveMatching,
        now_ms: u64,
    ) -> StoreResult<Reply> {
        let scan = FilterScan::moving(&machine.state.queues, &machine.state.meta, now_ms, command);
        self.count(machine, store, scan, now_ms)
    }

    fn count(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        scan: Result<FilterScan<'_>, Refusal>,
        now_ms: u64,
    ) -> StoreResult<Reply> {
        let mut scan = match scan {
            Ok(scan) => scan.dry_run(),
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let contents = machine.state.contents(scan.request.queue_id);
        let Contents { queues, topology, .. } = contents;
        let patterns = &mut RecallPatterns::default();
        let bytes_read = &mut 0;
        scan.begin(contents);
        while let Some(page) = scan.next_page(store, contents)? {
            for candidate in page {
                let reserved = &self.reserved;
                let mut context = Context { store, queues, topology, patterns, now_ms, reserved, bytes_read };
                match scan.visit(&mut context, contents, candidate)? {
                    Visit::Passed => {}
                    Visit::Refused(refusal) => return Ok(Reply::Refused(refusal)),
                    Visit::Change(change) => {
                        scan.count(change.outcome());
                        self.reserved.add(&change);
                    }
                }
                if scan.counts.examined >= MUTATE_STEP_MAX as u64 || *bytes_read >= QUERY_READ_BYTES_MAX {
                    return Ok(scan.reply(contents, true));
                }
            }
        }
        Ok(scan.reply(contents, false))
    }
}
