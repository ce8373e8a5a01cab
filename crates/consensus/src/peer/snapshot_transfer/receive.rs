//! The receiving side of a snapshot transfer.

use std::sync::Arc;
use std::time::Duration;

use dwell_proto::peer as wire;
use dwell_proto::peer::snapshot_part::Part;
use dwell_storage::snapshot::{Snapshot, SnapshotError, SnapshotReceiver};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::OwnedMutexGuard;
use tonic::{Status, Streaming};

use crate::peer::convert::{leader_vote_from_wire, stopped, vote_to_wire};
use crate::peer::groups::PeerGroup;
use crate::raft::codec;
use crate::raft::leader_history::LeaderHistory;
use crate::runtime::blocking;
use crate::types::Vote;

/// The timeout for receiving the next chunk of a snapshot. It detects a sender that hangs with its connection still
/// open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A shared guard for the [`PeerGroup::receiving`] lock. Blocking tasks keep running even if the RPC is cancelled. Each
/// task therefore holds a clone of the guard, so that the lock is not released until the task finishes.
type ReceiveLock = Arc<OwnedMutexGuard<()>>;

/// Receives, verifies and installs a snapshot.
pub(crate) async fn install_snapshot(
    group: &PeerGroup,
    begin: wire::SnapshotBegin,
    parts: Streaming<wire::SnapshotPart>,
) -> Result<wire::InstallSnapshotResponse, Status> {
    let vote = leader_vote_from_wire(begin.vote, "vote", group.node)?;
    if let Some(newer) = newer_vote(group, &vote) {
        return Ok(wire::InstallSnapshotResponse { vote: Some(vote_to_wire(&newer)) });
    }
    let Ok(receiving) = group.receiving.clone().try_lock_owned().map(Arc::new) else {
        return Err(Status::aborted("another snapshot transfer is in progress"));
    };
    let root = group.snapshot_directory.clone();
    let room_bytes = group.snapshot_room_bytes();
    let reception = async {
        let receiver = run_blocking(&receiving, move || {
            let receiver = SnapshotReceiver::new(&root, begin.manifest)?;
            receiver.check_space(room_bytes)?;
            Ok(receiver)
        })
        .await?;
        let history = LeaderHistory::decode(receiver.applied())
            .map_err(|error| Status::invalid_argument(format!("`manifest` has invalid Raft metadata: {error}")))?;
        group.history.check_snapshot(vote, &history, group.gate.accepted_loss().term().is_some()).await?;
        let receiver = receive_files(group, &receiving, receiver, parts).await?;
        run_blocking(&receiving, move || receiver.finish()).await
    };
    let received = group.removed.run_until_cancelled(reception).await;
    let snapshot = received.ok_or_else(|| stopped("the replica was closed"))??;
    let meta = meta(&snapshot)?;
    let index = meta.last_log_id.map(|log_id| log_id.index);
    tracing::info!(directory = %snapshot.directory().display(), index, bytes = snapshot.length(), "snapshot received");
    let snapshot = openraft::Snapshot { meta, snapshot };
    let answer = group.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
    Ok(wire::InstallSnapshotResponse { vote: Some(vote_to_wire(&answer.vote)) })
}

/// Returns this node's vote if it is higher than `vote`. This check lets the node reject a deposed leader's snapshot
/// without waiting for the transfer to finish.
fn newer_vote(group: &PeerGroup, vote: &Vote) -> Option<Vote> {
    let own = group.raft.server_metrics().borrow_watched().vote;
    (own > *vote).then_some(own)
}

fn meta(snapshot: &Snapshot) -> Result<crate::types::SnapshotMeta, Status> {
    codec::decode_applied(snapshot.applied().clone())
        .map_err(|error| Status::invalid_argument(format!("`manifest` has invalid Raft metadata: {error}")))
}

async fn receive_files(
    group: &PeerGroup,
    receiving: &ReceiveLock,
    mut receiver: SnapshotReceiver,
    mut parts: Streaming<wire::SnapshotPart>,
) -> Result<SnapshotReceiver, Status> {
    loop {
        let message = tokio::time::timeout(IDLE_TIMEOUT, parts.message())
            .await
            .map_err(|_| Status::deadline_exceeded("timed out waiting for the next part of the snapshot"))??;
        match message.and_then(|message| message.part) {
            Some(Part::Chunk(chunk)) => {
                // The room shrinks as a compaction writes, so the transfer gives way before the compaction fails.
                let room_bytes = group.snapshot_room_bytes();
                receiver = run_blocking(receiving, move || {
                    receiver.write(&chunk.file, chunk.offset, &chunk.data)?;
                    receiver.check_space(room_bytes)?;
                    Ok(receiver)
                })
                .await?;
            }
            Some(Part::End(_)) => return Ok(receiver),
            Some(Part::Begin(_)) => return Err(Status::invalid_argument("received a duplicate `begin` message")),
            None => return Err(Status::invalid_argument("the snapshot stream closed without an `end` message")),
        }
    }
}

/// Runs disk I/O on the blocking thread pool, and holds the snapshot receive lock until the I/O completes.
async fn run_blocking<T: Send + 'static>(
    receiving: &ReceiveLock,
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Status> {
    let receiving = receiving.clone();
    match blocking::offload(move || (work(), receiving)).await {
        Ok((result, _)) => result.map_err(refusal),
        Err(error) => Err(Status::internal(format!("snapshot receiver task failed: {error}"))),
    }
}

/// Logs an error and converts it to a gRPC status. Disk errors are attributed to this node, all others to the sender.
fn refusal(error: SnapshotError) -> Status {
    tracing::warn!(%error, "failed to receive a snapshot");
    match error {
        _ if error.is_disk_full() => Status::resource_exhausted(error.to_string()),
        SnapshotError::Verify(_) if error.is_corruption() => Status::data_loss(error.to_string()),
        SnapshotError::Io { .. } | SnapshotError::Database(_) | SnapshotError::Verify(_) => {
            Status::internal(error.to_string())
        }
        _ => Status::invalid_argument(error.to_string()),
    }
}
