//! Creates snapshots for backups, and builds the initial Raft state for a group that is restored from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dwell_storage::snapshot::Snapshot;
use openraft::Membership;

use crate::group::Group;
use crate::raft::codec::{CodecError, decode_applied, encode_applied, log_id_of};
use crate::raft::error::NotReached;
use crate::replica::snapshots::SnapshotError;
use crate::types::{NodeAddress, NodeId, StoredMembership};

/// An error from creating or sending a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The node did not reach the required log index in time.
    #[error(transparent)]
    NotReached(#[from] NotReached),
    /// The snapshot could not be created.
    #[error("failed to create a snapshot: {0}")]
    Snapshot(#[from] SnapshotError),
    /// Too many backups are in progress. The number is limited because each backup uses disk bandwidth and prevents
    /// obsolete database files from being deleted.
    #[error("too many concurrent backups on this node (limit {max}); retry later")]
    TooMany {
        /// The maximum number of concurrent backups.
        max: usize,
    },
    /// A snapshot file is corrupt or unreadable.
    #[error("failed to read the snapshot: {0}")]
    Unreadable(#[from] io::Error),
    /// The client stopped reading the backup.
    #[error("backup timed out: the client read no data for {0:?}")]
    Stalled(Duration),
    /// The client disconnected or cancelled the backup.
    #[error("the client cancelled the backup")]
    Abandoned,
    /// The node is stopping. The client should retry on another node.
    #[error("the node is stopping")]
    Stopped,
}

/// The log position and the membership that a snapshot covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotCoverage {
    /// The index of the last entry in the snapshot.
    pub index: u64,
    /// The term of the last entry in the snapshot.
    pub term: u64,
    /// The ID, address and voter status of each member.
    pub members: Vec<(NodeId, NodeAddress, bool)>,
}

/// Returns the log position and the membership that a snapshot covers.
pub fn covered(snapshot: &Snapshot) -> Result<SnapshotCoverage, CodecError> {
    let meta = decode_applied(snapshot.applied().clone())?;
    let membership = meta.last_membership.membership();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let (index, term) = meta.last_log_id.map_or((0, 0), |log_id| (log_id.index, log_id.leader_id.term));
    let members = membership.nodes().map(|(id, address)| (*id, address.clone(), voters.contains(id)));
    Ok(SnapshotCoverage { index, term, members: members.collect() })
}

/// Encodes the initial Raft metadata (last applied log ID and membership) for a group that is restored from another
/// group's data. `index` is the log index at which that data was copied.
///
/// # Correctness
///
/// All initial members must start with the same data and the same encoded record. The record describes a log that is
/// purged up to `index` in term 0, a term with no leader and no votes. The first leader is elected in term 1 and
/// continues the log after `index`. A member that starts without the data has a shorter log, so it cannot be elected.
pub fn first_applied(index: u64, members: BTreeMap<NodeId, NodeAddress>) -> Result<Bytes, CodecError> {
    let log_id = log_id_of(0, 0, index);
    let voters: BTreeSet<NodeId> = members.keys().copied().collect();
    let membership =
        Membership::new(vec![voters], members).map_err(|error| CodecError::Membership(error.to_string()))?;
    Ok(encode_applied(Some(&log_id), &StoredMembership::new(Some(log_id), membership)))
}

/// Returns a verified snapshot that includes log index `index`, creating one if needed. The snapshot's files are not
/// deleted until the returned handle is dropped.
pub async fn snapshot_covering(group: &Group, index: u64, timeout: Duration) -> Result<Snapshot, BackupError> {
    let wait = group.raft().wait(None);
    tokio::select! {
        biased;
        applied = wait.applied_index_at_least(Some(index), "backup") => {
            drop(applied.map_err(|_| BackupError::Stopped)?)
        }
        error = group.progress().stalled_or_timed_out(index, timeout) => return Err(error.into()),
    }
    group.snapshots().cover_applied(timeout).await?;
    let newest = group.raft().get_snapshot().await.map_err(|_| BackupError::Stopped)?;
    Ok(newest.ok_or(SnapshotError::Nothing)?.snapshot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_group_starts_in_term_0_with_its_own_members() {
        let address = |id: u64| NodeAddress { peer: format!("p{id}:1"), client: format!("c{id}:1") };
        let members: BTreeMap<_, _> = (4..=6).map(|id| (id, address(id))).collect();
        let applied = decode_applied(first_applied(77, members.clone()).unwrap()).unwrap();
        let log_id = applied.last_log_id.unwrap();
        assert_eq!((log_id.leader_id.term, log_id.index), (0, 77));
        let membership = applied.last_membership.membership();
        assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [4, 5, 6]);
        assert_eq!(membership.nodes().map(|(id, node)| (*id, node.clone())).collect::<BTreeMap<_, _>>(), members);
    }
}
