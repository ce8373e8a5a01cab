//! Prefetches rows for the entries that this node has not proposed: on a follower, and during replay.

use dwell_machine::{Batch, Command, Lookup, Machine};
use dwell_storage::state::StateStore;
use openraft::EntryPayload;

use super::chunk::{Chunk, ENTRIES_MAX, LOOKUPS_FULL};
use crate::prefetch::{self, PrefetchPool, Prefetcher};
use crate::raft::log_store::LogStore;
use crate::types::FairnessKey;

/// The progress of prefetching through the log.
pub(super) struct Lookahead {
    /// This must not be the prefetcher of client requests, which hold their shares while they wait for this task.
    prefetcher: Prefetcher,
    /// The index of the first entry that has not been prefetched.
    next_index: u64,
    /// Whether the last prefetch had to load rows.
    has_loaded: bool,
}

impl Lookahead {
    pub fn new(pool: PrefetchPool, store: &StateStore) -> Lookahead {
        Lookahead { prefetcher: Prefetcher::new(pool, store), next_index: 0, has_loaded: false }
    }

    /// Prefetches the rows for a chunk.
    ///
    /// A follower is given entries to apply as they are committed, often one at a time. It would fall behind if it
    /// waited for the disk once for each, so the entries that have been appended since are included.
    pub async fn prefetch(&mut self, machine: &Machine, store: &StateStore, log: Option<&LogStore>, chunk: &Chunk) {
        let mut commands: Vec<&Command> = Vec::new();
        let mut lookups = 0;
        for decoded in &chunk.entries {
            // The leader has prefetched the entries that have a caller.
            if decoded.lookups > 0 && decoded.responder.is_none() && decoded.entry.log_id.index >= self.next_index {
                commands.extend(decoded.batch.iter().flat_map(|(_, commands)| commands));
                lookups += decoded.lookups;
            }
        }
        let Some(last) = chunk.entries.last().filter(|_| lookups > 0) else { return };
        self.next_index = last.entry.log_id.index + 1;

        let appended = match log {
            Some(log) if self.has_loaded => self.read_appended(log, lookups),
            _ => Vec::new(),
        };
        commands.extend(&appended);
        let selection = self.prefetcher.select(&commands);
        let run_probe = |lookups| std::future::ready(prefetch::probe(machine, store, lookups));
        self.has_loaded = self.prefetcher.prefetch(FairnessKey::named("apply"), selection, &commands, run_probe).await;
    }

    /// Returns the commands with lookups from the next entries, until they fill a chunk that already has `lookups`.
    fn read_appended(&mut self, log: &LogStore, mut lookups: usize) -> Vec<Command> {
        let mut commands = Vec::new();
        for entry in log.cached(self.next_index..self.next_index + ENTRIES_MAX as u64) {
            if lookups >= LOOKUPS_FULL {
                break;
            }
            self.next_index = entry.log_id.index + 1;

            let EntryPayload::Normal(proposal) = entry.payload else { continue };
            let Ok((_, decoded)) = Batch::decode(proposal.batch().clone()) else { continue };
            for command in decoded {
                let count = Lookup::count(&command);
                lookups += count;
                commands.extend((count > 0).then_some(command));
            }
        }
        commands
    }
}
