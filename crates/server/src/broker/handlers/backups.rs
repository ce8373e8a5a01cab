//! Backup operations.

use std::time::Duration;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::identity::ClusterId;
use dwell_consensus::maintenance::backup::{BackupError, Export, STALL_LIMIT, export};
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use dwell_proto::v1::create_backup_response::Part;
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

/// The timeout for applying the log up to the requested index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of chunks to prefetch for the client.
const PARTS_AHEAD: usize = 1;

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
}

impl BackupsHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            backups: resources.backups.clone(),
            stopping: resources.stopping.clone(),
            clock: resources.clock.clone(),
            namespace: resources.namespace.clone(),
        }
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_backup_index(
        &self,
        _: &CallContext,
        _: v1::GetBackupIndexRequest,
    ) -> Result<v1::GetBackupIndexResponse, RequestError> {
        // Read the time first, so that the index covers every write that was confirmed before it.
        let time_ms = signed(self.clock.now_ms());
        let index = self.executor.group().reads().confirmed_index().await?;
        Ok(v1::GetBackupIndexResponse { index, time_ms })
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
        let duration = started.elapsed();
        let now_ms = self.clock.wall_ms();
        let duration_ms = duration.as_millis() as u64;
        let namespace = self.namespace.group_name();
        match sent {
            Ok(Sent { index, bytes }) => {
                self.backups.metrics.completed(now_ms, duration);
                tracing::info!(namespace, index, bytes, duration_ms, "backup sent");
            }
            Err(error) => {
                self.backups.metrics.failed(now_ms);
                tracing::warn!(namespace, %error, duration_ms, "backup failed");
                // Send the error on a best-effort basis, because the client may have disconnected or stopped reading.
                let report = parts.send(Err(RequestError::from(error).into()));
                let _ = tokio::time::timeout(STALL_LIMIT, report).await;
            }
        }
    }

    async fn send(&self, index_min: u64, parts: &Parts) -> Result<Sent, BackupError> {
        let mut export = export(self.executor.group(), index_min, INDEX_TIMEOUT).await?;
        let index = export.last.log_id.index;
        let mut bytes = 0;
        tracing::info!(namespace = self.namespace.group_name(), index, "sending a backup");
        send_part(parts, Part::Begin(self.begin(&export))).await?;
        while let Some(chunk) = export.next().await? {
            let length = chunk.len() as u64;
            send_part(parts, Part::Chunk(chunk)).await?;
            self.backups.metrics.bytes.inc_by(length);
            bytes += length;
        }
        send_part(parts, Part::End(v1::BackupEnd {})).await?;
        Ok(Sent { index, bytes })
    }

    fn begin(&self, export: &Export) -> v1::BackupBegin {
        let group = self.executor.group();
        let last = export.last.log_id;
        v1::BackupBegin {
            cluster_id: group.identity.id().map(|id| ClusterId(id).to_string()).unwrap_or_default(),
            node_id: group.node_id,
            index: last.index,
            term: last.leader_id.term,
            leader_id: last.leader_id.node_id,
            time_ms: signed(export.time_ms),
            group_id: group.group_id,
        }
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
