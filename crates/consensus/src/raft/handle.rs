//! The openraft handle type, and helpers for querying it.
//!
//! openraft's own query methods log an error whenever their caller is cancelled, as it is when a client disconnects.
//! `clippy.toml` bans them in favor of these helpers.

use std::future::ready;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::storage::RaftStateMachine;
use openraft::{Config, ConfigError, RaftState};
use tokio::sync::oneshot;

use super::log_store::LogStore;
use super::state_machine::StateMachine;
use crate::types::{NodeAddress, NodeId, TypeConfig};

/// openraft's handle to a running replica.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Starts a replica, and returns once its metrics describe the stored data.
///
/// Until openraft's task has run, they show an empty log. A check that relies on them would then let a peer overwrite
/// committed entries.
///
/// # Errors
/// Fails if the stores cannot be read, or `config` is invalid.
pub async fn start<N>(
    node_id: NodeId,
    config: Arc<Config>,
    network: N,
    log: LogStore,
    state_machine: StateMachine,
) -> Result<Raft, RaftError<TypeConfig, ConfigError>>
where
    N: RaftNetworkFactory<TypeConfig>,
    N::Network: NetSnapshot<TypeConfig, SnapshotData = <StateMachine as RaftStateMachine<TypeConfig>>::SnapshotData>,
{
    let raft = Raft::new(node_id, config, network, log, state_machine).await?;
    // The task publishes its metrics before it serves any request. If it has stopped instead, the replica's status says why.
    let _ = with_raft_state(&raft, |_| ()).await;
    Ok(raft)
}

/// Returns all members of the group with their addresses.
pub(crate) fn members(raft: &Raft) -> Vec<(NodeId, NodeAddress)> {
    // openraft updates `server_metrics()` before `metrics()`. A caller that the former has woken could still find the old
    // members in the latter, and would not be woken again.
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().map(|(id, address)| (*id, address.clone())).collect()
}

/// Runs `read` on Raft's task. Fails if Raft has stopped.
pub async fn with_raft_state<V: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> V + Send + 'static,
) -> Result<V, Fatal<TypeConfig>> {
    let (sender, receiver) = oneshot::channel();
    let request = raft.external_request(move |state: &RaftState<TypeConfig>| {
        let _ = sender.send(read(state));
    });
    request.await?;

    if let Ok(value) = receiver.await {
        return Ok(value);
    }

    // The task is ending. openraft tells why only when it refuses a request.
    loop {
        raft.external_request(|_: &RaftState<TypeConfig>| ()).await?;
        tokio::task::yield_now().await;
    }
}

/// Runs `read` on the state machine's task, at a point when no log entry is being applied. Skips it if the caller has
/// been cancelled by then. Fails if Raft has stopped.
pub async fn with_state<V: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&mut StateMachine) -> V + Send + 'static,
) -> Result<V, Fatal<TypeConfig>> {
    with_state_held(raft, move |state_machine: &mut StateMachine| ready(read(state_machine))).await
}

/// Runs `start` as [`with_state`] does, and applies no log entry until the future that it returns has completed.
pub(crate) async fn with_state_held<V, F>(
    raft: &Raft,
    start: impl FnOnce(&mut StateMachine) -> F + Send + 'static,
) -> Result<V, Fatal<TypeConfig>>
where
    V: Send + 'static,
    F: Future<Output = V> + Send + 'static,
{
    let (sender, receiver) = oneshot::channel::<V>();
    let request = raft.external_state_machine_request(move |state_machine: &mut StateMachine| {
        let work = if sender.is_closed() { None } else { Some(start(state_machine)) };
        Box::pin(async move {
            if let Some(work) = work {
                let value = work.await;
                let _ = sender.send(value);
            }
        })
    });
    request.await?;

    if let Ok(value) = receiver.await {
        return Ok(value);
    }

    // The task is ending. openraft tells why only when it refuses a request.
    loop {
        raft.external_state_machine_request(|_: &mut StateMachine| Box::pin(ready(()))).await?;
        tokio::task::yield_now().await;
    }
}
