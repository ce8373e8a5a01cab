//! The timeout for commands that wait for replica moves to finish.

use std::time::Duration;

use dwell_client::{Move, Placement};
use tokio::time::Instant;

/// The default timeout. It is long enough to cover a leader election and the pause between two replica moves.
const DEFAULT: Duration = Duration::from_secs(15);

/// A timeout for replica moves. Time counts toward the timeout only while all moves are blocked by unreachable nodes.
/// Time spent copying data does not count.
pub struct MoveTimeout {
    limit: Duration,
    unblocked_at: Instant,
}

impl MoveTimeout {
    /// Starts the timeout. `limit` is the value of `--timeout`, or `None` to use the default.
    pub fn new(limit: Option<Duration>) -> MoveTimeout {
        MoveTimeout { limit: limit.unwrap_or(DEFAULT), unblocked_at: Instant::now() }
    }

    /// Returns an error if unreachable nodes have blocked all replica moves for too long. The error lists those nodes.
    pub fn check(&mut self, placement: &Placement) -> anyhow::Result<()> {
        let unreachable: Vec<u64> =
            placement.nodes.iter().filter(|node| !node.reachable).map(|node| node.node_id).collect();
        // A replica can be moved only if its namespace has a leader. `bytes` is reported by the leader, so it is `None`
        // if there is no leader.
        let can_proceed = |it: &Move| it.bytes.is_some() && !it.to_node_ids.iter().any(|to| unreachable.contains(to));
        if unreachable.is_empty() || placement.moves.iter().any(can_proceed) {
            self.unblocked_at = Instant::now();
        } else if self.unblocked_at.elapsed() >= self.limit {
            let nodes: Vec<_> = unreachable.iter().map(|node_id| format!("node {node_id}")).collect();
            anyhow::bail!(
                "replica moves have been blocked for {:?}: no response from {}. The cluster will keep retrying; \
                 see `dwell cluster moves`",
                self.limit,
                nodes.join(", ")
            );
        }
        Ok(())
    }
}
