//! Linearizable and stale reads of a replica's state.

use dwell_machine::Machine;
use dwell_storage::state::StateStore;
use openraft::ReadPolicy;

use super::error::ReadError;
use super::handle::{Raft, with_state};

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
}

impl Reads {
    pub(crate) fn new(raft: Raft) -> Self {
        Self { raft }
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
