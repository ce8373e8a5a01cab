//! The state of the leader's log and replication, which openraft does not pass to the network.

use std::fmt;
use std::sync::{Arc, OnceLock};

use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;

use crate::raft::handle::Raft;
use crate::types::{LogId, NodeId, TypeConfig, Vote};

type Metrics = RaftMetrics<TypeConfig>;

/// A view of the local replica's Raft metrics, which can lag slightly. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct LeaderProgress(Arc<OnceLock<WatchReceiverOf<TypeConfig, Metrics>>>);

impl LeaderProgress {
    /// Reads the progress from `raft` from now on. Only the first call has an effect.
    pub(super) fn follow(&self, raft: &Raft) {
        self.0.get_or_init(|| raft.metrics());
    }

    /// Returns the index of the last log entry, or 0 if there is none.
    pub(super) fn last_index(&self) -> u64 {
        self.read(|metrics| metrics.last_log_index).unwrap_or(0)
    }

    /// Returns the index of the last committed entry, or 0 if there is none.
    pub(super) fn committed_index(&self) -> u64 {
        self.read(|metrics| metrics.local_committed).map_or(0, |committed| committed.index)
    }

    /// Returns the last entry that has been purged.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.read(|metrics| metrics.purged)
    }

    /// Returns the last entry that `follower` has acknowledged, if this node still leads with the vote `leader`.
    pub(super) fn acknowledged(&self, follower: NodeId, leader: Vote) -> Option<LogId> {
        self.read(|metrics| *metrics.replication.as_ref().filter(|_| metrics.vote == leader)?.get(&follower)?)
    }

    fn read<T>(&self, select: impl FnOnce(&Metrics) -> Option<T>) -> Option<T> {
        select(&self.0.get()?.borrow_watched())
    }
}

impl fmt::Debug for LeaderProgress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("LeaderProgress").finish_non_exhaustive()
    }
}
