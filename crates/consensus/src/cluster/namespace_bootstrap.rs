//! Bootstraps a namespace's Raft group: writes the initial membership and holds the first election.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{EntryPayload, Membership, RaftLogReader as _};

use crate::raft::handle::Raft;
use crate::raft::log_store::LogStore;
use crate::raft::recovery_gate::RecoveryGate;
use crate::runtime::tasks::TaskScope;
use crate::types::{Entry, LogId, NodeAddress, NodeId};

/// The delay before the designated leader requests votes. It gives the other initial members time to start.
const FIRST_BOOTSTRAP_NODE_DELAY: Duration = Duration::from_millis(50);
/// The delay before any initial member other than the designated leader may start an election. This head start lets the
/// designated leader win the first election.
const BOOTSTRAP_NODE_DELAY: Duration = Duration::from_secs(2);

/// Writes the initial membership entry if the log is empty and has no vote. Returns whether the entry was written.
///
/// openraft's `initialize` is unsuitable here. It writes a different entry and starts an election on each node, so the
/// node with the highest ID would lead every group. It also cannot be called once the node has granted a vote.
pub(crate) async fn write_first_membership(
    mut log: LogStore,
    bootstrap_nodes: &[(NodeId, NodeAddress)],
) -> io::Result<bool> {
    if log.get_log_state().await?.last_log_id.is_some() || log.read_vote().await?.is_some() {
        return Ok(false);
    }
    let membership = Membership::from(BTreeMap::from_iter(bootstrap_nodes.iter().cloned()));
    let log_id = LogId::new(LeaderId { term: 0, node_id: 0 }, 0);
    log.blocking_append([Entry { log_id, payload: EntryPayload::Membership(membership) }]).await?;
    Ok(true)
}

/// Starts an election if this node is the designated first leader (`is_first`). Otherwise, delays this node's elections
/// so that the designated node can win. `members` is the number of initial members.
pub(crate) fn hold_first_election(raft: Raft, gate: RecoveryGate, tasks: &TaskScope, is_first: bool, members: usize) {
    gate.hold_elections(&raft);
    tasks.spawn(async move {
        if members > 1 {
            tokio::time::sleep(if is_first { FIRST_BOOTSTRAP_NODE_DELAY } else { BOOTSTRAP_NODE_DELAY }).await;
        }
        // A replica that was rolled back to before its creation looks new, until its leader makes it recover.
        let may_stand = gate.allow_elections(&raft);
        if may_stand
            && is_first
            && let Err(error) = raft.trigger().elect(true).await
        {
            tracing::debug!(%error, "the group stopped before its first election");
        }
    });
}
