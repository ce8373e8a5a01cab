//! Decides whether a replica is known to lack data. Any replica may be out of date without knowing it, which a stale
//! read accepts. One that knows must say so, or its answer would pass for the whole state.

use std::time::Duration;

use dwell_consensus::group::Group;

use crate::namespaces::replica_health::{Fault, ReplicaHealth};

/// How long a read waits for committed entries to be applied. A busy replica is always slightly behind.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a replica is known to lack data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Incomplete {
    #[error("it is recovering from lost or corrupt files")]
    Recovering,
    #[error("it is installing a snapshot")]
    InstallingSnapshot,
    #[error("it cannot replicate from its leader: {0}")]
    NotFollowing(Fault),
    #[error("it has not received any data yet")]
    Empty,
    #[error("it has not applied {0} committed log entries")]
    Behind(u64),
    #[error("it needs a leader to apply the last {0} entries of its log, which may have been confirmed")]
    Undecided(u64),
}

/// Checks that the replica is intact and has applied the log up to `index`.
pub fn check(group: &Group, health: &ReplicaHealth, index: u64) -> Result<(), Incomplete> {
    if group.recovery().gate().is_recovering() {
        return Err(Incomplete::Recovering);
    }
    let fault = health.fault(group);
    // A snapshot explains a stall. A diverged replica also keeps being offered snapshots, but refuses them.
    if health.is_receiving_snapshot(group) && !matches!(fault, Some(Fault::Diverged(_))) {
        return Err(Incomplete::InstallingSnapshot);
    }
    if let Some(fault) = fault {
        return Err(Incomplete::NotFollowing(fault));
    }
    match group.progress().last_applied() {
        None => Err(Incomplete::Empty),
        Some(applied) if applied.index < index => Err(Incomplete::Behind(index - applied.index)),
        Some(_) => Ok(()),
    }
}

/// Checks that the replica is intact, and waits briefly until it has applied what it now knows to be committed. Without
/// a leader, it must have applied its whole log.
pub async fn await_complete(group: &Group, health: &ReplicaHealth) -> Result<(), Incomplete> {
    let committed = group.progress().known_committed_index();
    match check(group, health, committed) {
        Err(Incomplete::Empty | Incomplete::Behind(_)) => {
            let applied = group.progress().applied_beyond(committed.saturating_sub(1));
            let _ = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
            check(group, health, committed)?;
        }
        checked => checked?,
    }
    // A crash loses the newest commit index, but not the entries that it covered.
    let status = group.status();
    let undecided = status.last_log_index.saturating_sub(status.committed_index.max(status.applied_index));
    if undecided > 0 && !group.health().has_leader_contact().await {
        return Err(Incomplete::Undecided(undecided));
    }
    Ok(())
}
