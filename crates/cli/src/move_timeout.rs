//! The timeout of commands that wait for replicas to move.

use std::time::Duration;

use dwell_client::{Move, Placement};
use tokio::time::Instant;

/// Longer than an election plus the pause between two moves.
const DEFAULT: Duration = Duration::from_secs(15);

/// Limits the time during which unreachable nodes block all moves. Copying itself may take any time.
pub struct MoveTimeout {
    limit: Duration,
    unblocked_at: Instant,
}

impl MoveTimeout {
    /// Starts the timeout, with the value of `--timeout` if there is one.
    pub fn new(limit: Option<Duration>) -> MoveTimeout {
        MoveTimeout { limit: limit.unwrap_or(DEFAULT), unblocked_at: Instant::now() }
    }

    /// Fails, naming the unreachable nodes, once they have blocked all moves for too long.
    pub fn check(&mut self, placement: &Placement) -> anyhow::Result<()> {
        let silent: Vec<u64> = placement.nodes.iter().filter(|node| !node.answers).map(|node| node.node_id).collect();
        // Only a namespace with a leader reports its size.
        let can_proceed = |it: &Move| it.bytes.is_some() && !it.to_node_ids.iter().any(|to| silent.contains(to));
        if silent.is_empty() || placement.moves.iter().any(can_proceed) {
            self.unblocked_at = Instant::now();
        } else if self.unblocked_at.elapsed() >= self.limit {
            let nodes: Vec<_> = silent.iter().map(|node_id| format!("node {node_id}")).collect();
            anyhow::bail!(
                "no replica could move for {:?}: no answer from {}. The cluster keeps trying; see `dwell cluster moves`",
                self.limit,
                nodes.join(", ")
            );
        }
        Ok(())
    }
}
