//! Linearizable and stale reads of a replica's state.

use dwell_machine::{Command, Lookup, Machine};
use dwell_storage::state::StateStore;
use openraft::ReadPolicy;

use super::error::ReadError;
use super::handle::{Raft, with_state};
use crate::prefetch::{self, Prefetcher, Probed, Selection};
use crate::types::FairnessKey;

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The read reflects every write that was confirmed before it began.
    Linearizable,
    /// The read reflects the entries that this node has applied so far.
    Stale,
}

/// Read access to the state machine of a replica.
#[derive(Clone)]
pub struct Reads {
    raft: Raft,
    prefetcher: Prefetcher,
}

impl Reads {
    pub(crate) fn new(raft: Raft, prefetcher: Prefetcher) -> Self {
        Self { raft, prefetcher }
    }

    /// Runs `read` on the in-memory state machine.
    pub async fn read<V: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Machine) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        self.await_current(consistency).await?;
        with_state(&self.raft, |state_machine| read(state_machine.machine())).await.map_err(stopped)
    }

    /// Runs `read` on a consistent view of the in-memory state machine and the state store. No log entries can be
    /// applied while `read` runs, so it must do only a bounded amount of work.
    pub async fn read_rows<V: Send + 'static>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&Machine, &StateStore) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        self.await_current(consistency).await?;
        with_state(&self.raft, |state_machine| state_machine.read_rows(read)).await.map_err(stopped)
    }

    /// Loads the rows that `commands` will look up into the cache, concurrently, so that applying them does not wait
    /// for the disk. `key` identifies the user whose share of the disk is used.
    pub async fn prefetch(&self, key: FairnessKey, commands: &[&Command]) {
        self.prefetch_selection(key, self.prefetcher.select(commands), commands).await;
    }

    /// Like [`Self::prefetch`], for a query that [`Self::read_rows`] will run.
    pub async fn prefetch_query(&self, key: FairnessKey, lookup: Lookup) {
        self.prefetch_selection(key, self.prefetcher.select_one(lookup), &[]).await;
    }

    pub(crate) fn select(&self, command: &Command) -> Selection {
        self.prefetcher.select(&[command])
    }

    pub(crate) async fn prefetch_selection(&self, key: FairnessKey, selection: Selection, commands: &[&Command]) {
        if !selection.is_empty() {
            // Box this future, so that it does not enlarge that of every request.
            Box::pin(self.prefetcher.prefetch(key, selection, commands, |lookups| self.probe(lookups))).await;
        }
    }

    async fn probe(&self, lookups: Vec<Lookup>) -> Vec<Probed> {
        // A cancelled request gives up its share and its probe is skipped, which limits the probes that wait here.
        let probed = with_state(&self.raft, move |state_machine| {
            prefetch::probe(state_machine.machine(), state_machine.store(), lookups)
        });
        // If Raft has stopped, the request itself reports that.
        probed.await.unwrap_or_default()
    }

    /// Returns the ready time of the oldest ready message in each queue, for up to `limit` queues. The result may be
    /// stale. See [`dwell_machine::Machine::ready_since`].
    pub async fn ready_since(&self, limit: usize) -> Result<Vec<(String, u64)>, ReadError> {
        let read = with_state(&self.raft, move |state_machine| state_machine.ready_since(limit));
        let read = read.await.map_err(stopped)?;
        read.map_err(stopped)
    }

    /// Returns an applied log index that is at least as high as that of every write confirmed before this call. Fails
    /// if this node is not the leader.
    pub async fn confirmed_index(&self) -> Result<u64, ReadError> {
        self.await_current(Consistency::Linearizable).await?;
        with_state(&self.raft, |state_machine| state_machine.applied_index()).await.map_err(stopped)
    }

    /// Waits until this replica can serve a read at the given consistency level.
    pub async fn await_current(&self, consistency: Consistency) -> Result<(), ReadError> {
        if consistency == Consistency::Linearizable {
            // Use ReadIndex instead of a lease read, so that a deposed leader finds out about the new leader before it
            // serves the read.
            let linearizer =
                self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|_| ReadError::NotLeader)?;
            linearizer.await_ready(&self.raft).await.map_err(stopped)?;
        }
        Ok(())
    }
}

fn stopped(error: impl ToString) -> ReadError {
    ReadError::Stopped(error.to_string())
}
