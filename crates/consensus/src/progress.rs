//! Waiting for a replica to apply the log, for as long as it makes progress.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::group::Group;
use crate::types::{LogId, NodeId};

/// A replica that is behind and applies nothing for this long is stalled.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A replica did not apply the log far enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("node {node_id} did not reach index {index}: it stays at index {applied}; its /readyz may say why")]
pub struct NotReached {
    node_id: NodeId,
    index: u64,
    applied: u64,
}

impl Group {
    /// Returns the last entry that this replica has applied.
    pub fn last_applied(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().last_applied
    }

    /// Resolves when a wait for `index` should be given up: after `timeout`, or when the replica stalls.
    pub(crate) async fn give_up_on(&self, index: u64, timeout: Duration) -> NotReached {
        let mut applied = self.status().applied_index;
        let progressing = async {
            while let Ok(Some(now)) = tokio::time::timeout(STALL_TIMEOUT, self.applied_beyond(applied)).await {
                applied = now;
            }
        };
        let _ = tokio::time::timeout(timeout, progressing).await;
        NotReached { node_id: self.node_id, index, applied }
    }
}
