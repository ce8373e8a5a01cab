//! The openraft handle type, and helpers for querying it.

use openraft::async_runtime::watch::WatchReceiver;

use super::state_machine::StateMachine;
use crate::types::{NodeAddress, NodeId, TypeConfig};

/// openraft's handle to a running replica.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Returns all members of the group with their addresses.
pub(crate) fn members(raft: &Raft) -> Vec<(NodeId, NodeAddress)> {
    // openraft updates `server_metrics()` before `metrics()`. A caller that the former has woken could still find the old
    // members in the latter, and would not be woken again.
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().map(|(id, address)| (*id, address.clone())).collect()
}

/// Runs `read` on the state machine's task, at a point when no log entry is being applied. Fails if Raft has stopped.
pub(crate) async fn with_state<V: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&mut StateMachine) -> V + Send + 'static,
) -> Result<V, openraft::errors::Fatal<TypeConfig>> {
    raft.with_state_machine(|state_machine: &mut StateMachine| Box::pin(std::future::ready(read(state_machine)))).await
}
