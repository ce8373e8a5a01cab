//! Backup operations.

use std::time::Duration;

use dwell_api::MessageStream;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::identity::ClusterId;
use dwell_consensus::maintenance::backup::{BackupError, SnapshotCoverage, covered};
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::runtime::blocking;
use dwell_proto::v1;
use dwell_proto::v1::create_backup_response::Part;
use dwell_storage::snapshot::{ReadCheck, Snapshot, SnapshotFile};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::broker::backup_limiter::{BACKUPS_MAX, BackupLimiter};
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::namespace::Namespace;

/// The timeout for applying the log up to the requested index. The same timeout then applies separately to creating the
/// snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout after which a backup is aborted if the client has stopped reading it. Without this timeout, the backup's
/// snapshot files could occupy disk space indefinitely.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// The size of the chunks in which files are sent.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The number of chunks to prefetch for the client.
const PARTS_AHEAD: usize = 2;

type Parts = mpsc::Sender<Result<v1::CreateBackupResponse, Status>>;

/// The log index and size of a completed backup.
struct Sent {
    index: u64,
    bytes: u64,
}

/// Handles backup requests.
#[derive(Clone)]
pub struct BackupsHandler {
    executor: Executor,
    backups: BackupLimiter,
    stopping: Shutdown,
    clock: ClusterClock,
    namespace: Namespace,
    announcer: Announcer,
}

impl BackupsHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            backups: resources.backups.clone(),
            stopping: resources.stopping.clone(),
            clock: resources.clock.clone(),
            namespace: resources.namespace.clone(),
            announcer: resources.announcer.clone(),
        }
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_backup_index(
        &self,
        _: &CallContext,
        _: v1::GetBackupIndexRequest,
    ) -> Result<v1::GetBackupIndexResponse, RequestError> {
        let index = self.executor.group().reads().confirmed_index().await?;
        Ok(v1::GetBackupIndexResponse { index })
    }

    #[tracing::instrument(skip_all, fields(index_min = request.index_min))]
    pub async fn create_backup(
        &self,
        _: &CallContext,
        request: v1::CreateBackupRequest,
    ) -> Result<MessageStream<v1::CreateBackupResponse>, RequestError> {
        if request.index_min > 0 {
            self.executor.check_following()?;
        }
        let permit = self.backups.running.clone().try_acquire_owned();
        let permit = permit.map_err(|_| RequestError::from(BackupError::TooMany { max: BACKUPS_MAX }))?;
        let (parts, sent) = mpsc::channel(PARTS_AHEAD);
        self.executor.group().spawn_serving(self.clone().run(request.index_min, parts, permit));
        Ok(MessageStream::new(ReceiverStream::new(sent)))
    }

    async fn run(self, index_min: u64, parts: Parts, _permit: OwnedSemaphorePermit) {
        let started = Instant::now();
        let sent = tokio::select! {
            sent = self.send(index_min, &parts) => sent,
            () = parts.closed() => Err(BackupError::Abandoned),
            () = self.stopping.draining() => Err(BackupError::Stopped),
        };
        let (duration, now_ms) = (started.elapsed(), self.clock.wall_ms());
        let namespace = self.namespace.name();
        match sent {
            Ok(Sent { index, bytes }) => {
                self.backups.metrics.completed(now_ms, duration, bytes);
                tracing::info!(namespace, index, bytes, ?duration, "backup sent");
            }
            Err(error) => {
                self.backups.metrics.failed(now_ms);
                tracing::warn!(namespace, %error, ?duration, "backup failed");
                // Send the error on a best-effort basis, because the client may have disconnected or stopped reading.
                let report = parts.send(Err(RequestError::from(error).into()));
                let _ = tokio::time::timeout(STALL_LIMIT, report).await;
            }
        }
    }

    async fn send(&self, index_min: u64, parts: &Parts) -> Result<Sent, BackupError> {
        let started_at_ms = self.clock.wall_ms();
        let snapshot =
            dwell_consensus::maintenance::backup::snapshot_covering(self.executor.group(), index_min, SNAPSHOT_TIMEOUT)
                .await?;
        let covered = covered(&snapshot).map_err(std::io::Error::other)?;
        let (index, bytes) = (covered.index, snapshot.length());
        let namespace = self.namespace.name();
        tracing::info!(namespace, index, bytes, files = snapshot.files().len(), "sending a backup");
        send_part(parts, Part::Begin(self.begin(&snapshot, covered, started_at_ms))).await?;
        for file in snapshot.files() {
            self.send_file(&snapshot, file, parts).await?;
        }
        send_part(parts, Part::End(v1::BackupEnd {})).await?;
        Ok(Sent { index, bytes })
    }

    fn begin(&self, snapshot: &Snapshot, covered: SnapshotCoverage, started_at_ms: u64) -> v1::BackupBegin {
        let identity = &self.executor.group().identity;
        let members = covered.members.into_iter().map(|(node_id, address, voter)| v1::Member {
            node_id,
            client_address: address.client,
            peer_address: address.peer,
            voter,
            holds_data: identity.holds_data(node_id),
        });
        v1::BackupBegin {
            backup_id: rand::random(),
            cluster_id: identity.id().map(|id| ClusterId(id).to_string()).unwrap_or_default(),
            node_id: self.executor.group().node_id,
            node_version: self.announcer.version.clone(),
            index: covered.index,
            term: covered.term,
            started_at_ms: signed(started_at_ms),
            members: members.collect(),
            manifest: snapshot.manifest_bytes(),
        }
    }

    async fn send_file(&self, snapshot: &Snapshot, file: &SnapshotFile, parts: &Parts) -> Result<(), BackupError> {
        let mut offset = 0;
        let mut check = ReadCheck::default();
        while offset < file.length {
            let (reading, wanted) = (snapshot.clone(), file.clone());
            let read = blocking::offload(move || reading.read(&wanted, offset, CHUNK_BYTES)).await;
            let data = read.map_err(|_| BackupError::Stopped)?.map_err(std::io::Error::from)?;
            check.add(&data);
            let length = data.len() as u64;
            send_part(parts, Part::Chunk(v1::BackupChunk { file: file.name.clone(), offset, data })).await?;
            self.backups.metrics.bytes.inc_by(length);
            offset += length;
        }
        Ok(snapshot.check(file, check).map_err(std::io::Error::from)?)
    }
}

async fn send_part(parts: &Parts, part: Part) -> Result<(), BackupError> {
    let response = v1::CreateBackupResponse { part: Some(part) };
    match tokio::time::timeout(STALL_LIMIT, parts.send(Ok(response))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(BackupError::Abandoned),
        Err(_) => Err(BackupError::Stalled(STALL_LIMIT)),
    }
}
