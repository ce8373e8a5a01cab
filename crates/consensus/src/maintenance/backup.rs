//! Exports a group's state for backups, and builds the initial Raft state for a group that is restored from one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_machine::{StoreError, read_time_ms};
use dwell_storage::state::{ExportStart, StateError, StateReader};
use openraft::Membership;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::group::Group;
use crate::raft::codec::{CodecError, encode_applied, log_id_of};
use crate::raft::error::NotReached;
use crate::raft::log_hash::HashedLogId;
use crate::types::{NodeAddress, NodeId, StoredMembership};

/// How long an export waits for its reader. It must end eventually, because it keeps deleted rows on disk.
pub const STALL_LIMIT: Duration = Duration::from_secs(60);

/// The longest pause between two chunks.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// An error from creating or sending a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The node did not reach the required log index in time.
    #[error(transparent)]
    NotReached(#[from] NotReached),
    /// The state's log position could not be decoded.
    #[error("failed to decode the applied log position: {0}")]
    Position(#[from] CodecError),
    /// The state's metadata could not be decoded.
    #[error(transparent)]
    Metadata(#[from] StoreError),
    /// Too many backups are in progress. The number is limited because each backup uses disk bandwidth and prevents
    /// obsolete database files from being deleted.
    #[error("too many concurrent backups on this node (limit {max}); retry later")]
    TooMany {
        /// The maximum number of concurrent backups.
        max: usize,
    },
    /// The state is corrupt or unreadable.
    #[error("failed to read the state: {0}")]
    Unreadable(#[from] StateError),
    /// The receiver stopped reading the backup.
    #[error("backup timed out: the receiver read no data for {0:?}")]
    Stalled(Duration),
    /// The client disconnected or cancelled the backup.
    #[error("the client cancelled the backup")]
    Abandoned,
    /// The node is stopping. The client should retry on another node.
    #[error("the node is stopping")]
    Stopped,
}

/// A running export of a group's rows at one log position. It buffers two chunks, and ends when it is dropped.
#[derive(Debug)]
pub struct Export {
    /// The last entry that the rows reflect.
    pub last: HashedLogId,
    /// The cluster time of the last command that the rows reflect, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The encoded log position and membership.
    pub applied: Bytes,
    chunks: mpsc::Receiver<Bytes>,
    worker: Option<JoinHandle<Result<(), BackupError>>>,
}

impl Export {
    /// Returns the next chunk, or `None` once when the export is complete. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the state is unreadable, the replica stops, or no chunk was read for [`STALL_LIMIT`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, BackupError> {
        if let Some(chunk) = self.chunks.recv().await {
            return Ok(Some(chunk));
        }
        let ended = self.worker.as_mut().ok_or(BackupError::Stopped)?.await;
        self.worker = None;
        ended.map_err(|_| BackupError::Stopped)?.map(|()| None)
    }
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

/// Starts exporting this replica's state at log index `index` or later.
///
/// # Errors
/// Fails if the replica stops, is unreadable, or does not reach the index within `timeout`.
pub async fn export(group: &Group, index: u64, timeout: Duration) -> Result<Export, BackupError> {
    let wait = group.raft().wait(None);
    tokio::select! {
        biased;
        applied = wait.applied_index_at_least(Some(index), "backup") => {
            drop(applied.map_err(|_| BackupError::Stopped)?)
        }
        error = group.progress().stalled_or_timed_out(index, timeout) => return Err(error.into()),
    }
    // The worker keeps the replica's files open, so it must end when the group drops its tasks.
    let (mut running, stopped) = oneshot::channel::<()>();
    group.spawn(async move { running.closed().await });
    let (begun, start) = oneshot::channel();
    let (sender, chunks) = mpsc::channel(1);
    let reader = group.reader.clone();
    let worker = tokio::task::spawn_blocking(move || send_chunks(&reader, begun, &sender, stopped));
    let Ok(ExportStart { applied, meta }) = start.await else {
        return Err(worker.await.ok().and_then(Result::err).unwrap_or(BackupError::Stopped));
    };
    let last = HashedLogId::of_applied(&applied)?;
    let time_ms = read_time_ms(&meta)?;
    Ok(Export { last, time_ms, applied, chunks, worker: Some(worker) })
}

/// Sends the log position to `begun` and the rows to `chunks`. Blocks until it is done or `stopped` closes.
fn send_chunks(
    reader: &StateReader,
    begun: oneshot::Sender<ExportStart>,
    chunks: &mpsc::Sender<Bytes>,
    mut stopped: oneshot::Receiver<()>,
) -> Result<(), BackupError> {
    let mut resumed = Instant::now();
    let emit = |chunk: Bytes| -> Result<(), BackupError> {
        // Pause for as long as the chunk took to read, which leaves about half of the disk's time to clients.
        let pause_end = Instant::now() + resumed.elapsed().min(PAUSE_MAX);
        Handle::current().block_on(async {
            tokio::select! {
                biased;
                _ = &mut stopped => Err(BackupError::Stopped),
                sent = chunks.send_timeout(chunk, STALL_LIMIT) => sent.map_err(|error| match error {
                    SendTimeoutError::Timeout(_) => BackupError::Stalled(STALL_LIMIT),
                    SendTimeoutError::Closed(_) => BackupError::Abandoned,
                }),
            }
        })?;
        std::thread::sleep(pause_end.saturating_duration_since(Instant::now()));
        resumed = Instant::now();
        Ok(())
    };
    reader.export(|start| drop(begun.send(start)), emit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::decode_applied;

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
