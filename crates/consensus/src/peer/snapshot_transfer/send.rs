//! The sending side of a snapshot transfer.

use std::time::Duration;

use dwell_proto::peer as wire;
use dwell_proto::peer::snapshot_part::Part;
use dwell_storage::snapshot::{ReadCheck, Snapshot, SnapshotError, SnapshotFile};
use openraft::StorageError;
use openraft::errors::{ErrorSource, RPCError, StreamingError, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::RPCOption;
use openraft::raft::SnapshotResponse;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::peer::client::{PeerClient, invalid_response, unreachable};
use crate::peer::convert::{vote_from_wire, vote_to_wire};
use crate::peer::links::PeerLink;
use crate::raft::log_retention::RetentionGuard;
use crate::runtime::blocking;
use crate::types::{TypeConfig, Vote};

/// The number of snapshot chunks that may be read from disk before the connection is ready to send them.
const PARTS_AHEAD: usize = 4;

/// The chunk size used if openraft does not specify one.
const CHUNK_BYTES_DEFAULT: usize = 1024 * 1024;

/// The slowest rate at which a receiver is expected to install a snapshot. Installation includes verifying the snapshot
/// and opening a database. The install timeout is derived from this rate and the snapshot's size.
const INSTALL_BYTES_PER_SECOND_MIN: u64 = 16 * 1024 * 1024;

/// If a snapshot transfer takes longer than this, the leader [stops purging its log](crate::raft::log_retention).
const RETAIN_LOG_AFTER: Duration = Duration::from_millis(500);

/// The minimum time that the rate limiter sleeps. Shorter delays are accumulated into a single sleep.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The delay before resending a snapshot that the receiver rejected because of corruption or a full disk.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(2);

/// An error that aborts a snapshot transfer on the sender.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Storage(#[from] SnapshotError),
    #[error("snapshot reader task failed: {0}")]
    Reader(#[from] tokio::task::JoinError),
    #[error("snapshot transfer stalled: the receiver accepted no data for {0:?}")]
    Stalled(Duration),
    #[error("the receiver did not install the snapshot within {0:?}")]
    NotInstalled(Duration),
    #[error("the receiver closed the stream")]
    Disconnected,
}

/// Sends a snapshot and waits for the receiver to install it. The transfer times out only if it stalls.
pub(crate) async fn send_snapshot(
    client: &PeerClient,
    vote: Vote,
    snapshot: Snapshot,
    option: &RPCOption,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let link = client.link()?;
    let stall_limit = option.soft_ttl();
    let install_limit = stall_limit + Duration::from_secs(snapshot.length() / INSTALL_BYTES_PER_SECOND_MIN);
    let (parts, sent) = mpsc::channel(PARTS_AHEAD);
    let mut calls = link.bulk();
    let mut call = std::pin::pin!(calls.install_snapshot(ReceiverStream::new(sent)));

    let begin = wire::SnapshotBegin {
        route: Some(client.route()),
        vote: Some(vote_to_wire(&vote)),
        manifest: snapshot.manifest_bytes(),
    };
    // This guard prevents the log from being purged. It is declared outside the transfer future so that it is held
    // until the receiver has installed the snapshot.
    let mut retention = None;
    let transfer = Transfer {
        client,
        link,
        snapshot: snapshot.clone(),
        parts,
        stall_limit,
        began: Instant::now(),
        sent_bytes: 0,
        retention: &mut retention,
        chunk_bytes: option.snapshot_chunk_size().unwrap_or(CHUNK_BYTES_DEFAULT),
    };
    let answer = tokio::select! {
        // The receiver responds early if it rejects the snapshot or has seen a newer leader.
        answer = &mut call => answer,
        result = transfer.send(begin) => {
            // If the receiver closed the stream, its response carries the reason.
            match result {
                Ok(()) | Err(SendError::Disconnected) => {}
                Err(error) => return Err(streaming_error(link, error)),
            }
            match tokio::time::timeout(install_limit, call).await {
                Ok(answer) => answer,
                Err(_) => return Err(streaming_error(link, SendError::NotInstalled(install_limit))),
            }
        }
    };
    let refusal = answer.as_ref().err().map(Status::code);
    if refusal == Some(Code::DataLoss) {
        // The corruption could be on either node, so verify the local copy of the snapshot.
        verify(snapshot).await.map_err(|error| streaming_error(link, error))?;
    }
    if matches!(refusal, Some(Code::DataLoss | Code::ResourceExhausted)) {
        tokio::time::sleep(REFUSAL_BACKOFF).await;
    }
    let response = answer.map_err(|status| RPCError::from(unreachable(link, &status)))?.into_inner();
    link.answered();
    let vote = vote_from_wire(response.vote, "vote").map_err(|error| RPCError::from(invalid_response(error)))?;
    Ok(SnapshotResponse::new(vote))
}

/// Verifies the local snapshot, and reports any corruption found.
async fn verify(snapshot: Snapshot) -> Result<(), SendError> {
    Ok(blocking::offload(move || snapshot.verify()).await??)
}

/// Converts an error for openraft. An unreadable snapshot is a local storage error; any other failure is attributed to
/// the network or the receiver.
fn streaming_error(link: &PeerLink, error: SendError) -> StreamingError<TypeConfig> {
    match error {
        SendError::Storage(error) => StorageError::read_snapshot(None, BoxedErrorSource::from_error(&error)).into(),
        error => {
            link.failed(&Status::deadline_exceeded(error.to_string()));
            Unreachable::new(&error).into()
        }
    }
}

struct Transfer<'a> {
    client: &'a PeerClient,
    link: &'a PeerLink,
    snapshot: Snapshot,
    parts: mpsc::Sender<wire::SnapshotPart>,
    stall_limit: Duration,
    chunk_bytes: usize,
    began: Instant,
    sent_bytes: u64,
    retention: &'a mut Option<RetentionGuard>,
}

impl Transfer<'_> {
    /// Sends the entire snapshot in chunks, then closes the stream.
    async fn send(mut self, begin: wire::SnapshotBegin) -> Result<(), SendError> {
        self.part(Part::Begin(begin)).await?;
        for file in self.snapshot.clone().files() {
            self.file(file).await?;
        }
        self.part(Part::End(wire::SnapshotEnd {})).await
    }

    async fn file(&mut self, file: &SnapshotFile) -> Result<(), SendError> {
        let mut offset = 0;
        let mut check = ReadCheck::default();
        while offset < file.length {
            let snapshot = self.snapshot.clone();
            let reading = file.clone();
            let chunk_bytes = self.chunk_bytes;
            let data = blocking::offload(move || snapshot.read(&reading, offset, chunk_bytes)).await??;
            let length = data.len() as u64;
            check.add(&data);
            let chunk = wire::SnapshotChunk { file: file.name.clone(), offset, data };
            self.part(Part::Chunk(chunk)).await?;
            self.link.snapshot_bytes.inc_by(length);
            offset += length;
            self.throttle(length).await;
        }
        // Verify the file before sending the `end` message, so that the receiver never installs a corrupt snapshot.
        Ok(self.snapshot.check(file, check)?)
    }

    /// Counts `length` bytes as sent, and sleeps as needed to stay within the rate limit.
    async fn throttle(&mut self, length: u64) {
        self.sent_bytes += length;
        let due = self.client.snapshot_bytes_per_second.map(|rate| self.sent_bytes as f64 / rate.get() as f64);
        let due = Duration::from_secs_f64(due.unwrap_or(0.0));
        let taken = self.began.elapsed();
        if due.max(taken) >= RETAIN_LOG_AFTER {
            self.retention.get_or_insert_with(|| self.client.retention.retain());
        }
        // Avoid sleeping after every small file.
        if due > taken + PAUSE_MIN {
            tokio::time::sleep(due - taken).await;
        }
    }

    async fn part(&self, part: Part) -> Result<(), SendError> {
        let part = wire::SnapshotPart { part: Some(part) };
        match tokio::time::timeout(self.stall_limit, self.parts.send(part)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(SendError::Disconnected),
            Err(_) => Err(SendError::Stalled(self.stall_limit)),
        }
    }
}
