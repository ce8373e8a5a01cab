//! Downloads a backup from a node as a stream of chunks.

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use dwell_proto::v1::create_backup_response::Part;
use futures::future::join_all;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status};

use crate::client::Client;
use crate::connection::attempt_error::AttemptError;
use crate::connection::channel::Channel;
use crate::types::error::{Error, is_broken_connection};

/// The timeout for fetching the current log index.
const INDEX_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a backup to start. This exceeds the server's timeout for reaching the requested log index.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(660);
/// The timeout for transferring one chunk of a backup.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);

/// A backup download in progress. The backup is complete only once [`BackupStream::next`] returns `Ok(None)`.
#[derive(Debug)]
pub struct BackupStream {
    /// The header, which describes the source and contents of the backup.
    pub begin: v1::BackupBegin,
    /// The cluster time before which every confirmed write is included, in milliseconds since the Unix epoch.
    pub recovery_point_ms: u64,
    address: String,
    parts: MessageStream<v1::CreateBackupResponse>,
}

impl Client {
    /// Starts a backup of this client's namespace. The backup includes every write that was confirmed before the call.
    ///
    /// `node_id` selects the node to copy from. By default, the client uses the most up-to-date follower, and falls
    /// back to the leader if no follower is available.
    ///
    /// # Errors
    ///
    /// - [`Error::Unavailable`] if there is no leader, or another cluster has the node's address.
    /// - [`Error::NotFound`] if `node_id` is not a member.
    /// - [`Error::ResourceExhausted`] if the node is busy with other backups.
    pub async fn create_backup(&self, node_id: Option<u64>) -> Result<BackupStream, Error> {
        let status = self.leader_status().await?;
        // The source must belong to the leader's cluster, even if the client is not pinned. The ID is empty in the
        // first moments of a cluster.
        let cluster = status.cluster_id.parse::<AsciiMetadataValue>().ok().filter(|id| !id.is_empty());
        let leader = member_address(&status, status.node_id)?;
        let address = match node_id {
            Some(node_id) => member_address(&status, node_id)?,
            None => self.furthest_follower(&status).await.unwrap_or_else(|| leader.clone()),
        };
        let index = |channel: Channel| channel.expecting(cluster.clone()).call(v1::GetBackupIndexRequest {});
        let v1::GetBackupIndexResponse { index: index_min, time_ms } =
            self.call_node(&leader, INDEX_TIMEOUT, index).await?;
        let begin = |channel: Channel| begin_backup(channel.expecting(cluster), v1::CreateBackupRequest { index_min });
        let (begin, parts) = self.call_node(&address, BEGIN_TIMEOUT, begin).await?;
        Ok(BackupStream { begin, recovery_point_ms: u64::try_from(time_ms).unwrap_or(0), address, parts })
    }

    /// Returns the address of the most up-to-date reachable voter. Excludes the leader to avoid adding to its load.
    async fn furthest_follower(&self, status: &v1::GetClusterStatusResponse) -> Option<String> {
        let followers = status.members.iter().filter(|member| member.voter && member.node_id != status.node_id);
        let answers = join_all(followers.map(async |member| {
            let follower = self.cluster_status(&member.client_address).await.ok()?;
            let is_usable = follower.cluster_id == status.cluster_id && follower.replication_fault.is_empty();
            is_usable.then(|| (follower.applied_index, member.client_address.clone()))
        }));
        answers.await.into_iter().flatten().max().map(|(_, address)| address)
    }
}

impl BackupStream {
    /// Returns the next chunk of rows, or `None` once the backup is complete.
    ///
    /// # Errors
    ///
    /// If an error is returned, the backup is incomplete and must be restarted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let next = tokio::time::timeout(CHUNK_TIMEOUT, self.parts.message()).await;
        let unavailable = |error: AttemptError| Error::Unavailable { deadline: CHUNK_TIMEOUT, cause: error.failure };
        match next.map_err(|_| unavailable(format!("{}: the backup has stalled", self.address).into()))? {
            Ok(Some(v1::CreateBackupResponse { part: Some(Part::Chunk(chunk)) })) => Ok(Some(chunk)),
            Ok(Some(v1::CreateBackupResponse { part: Some(Part::End(_)) })) => Ok(None),
            Ok(_) => Err(Error::from_status(&unexpected("the backup stream ended unexpectedly"))),
            Err(status) if is_broken_connection(&status) => {
                Err(unavailable(AttemptError::of_call(&self.address, &status)))
            }
            Err(status) => Err(Error::from_status(&status)),
        }
    }
}

async fn begin_backup(
    channel: Channel,
    request: v1::CreateBackupRequest,
) -> Result<(v1::BackupBegin, MessageStream<v1::CreateBackupResponse>), Status> {
    let mut parts = channel.call(request).await?;
    match parts.message().await?.and_then(|response| response.part) {
        Some(Part::Begin(begin)) => Ok((begin, parts)),
        _ => Err(unexpected("the backup stream does not start with a header")),
    }
}

fn member_address(status: &v1::GetClusterStatusResponse, node_id: u64) -> Result<String, Error> {
    let member = status.members.iter().find(|member| member.node_id == node_id);
    let address = member.map(|member| member.client_address.clone());
    address.ok_or_else(|| {
        Error::NotFound(v1::Failure::new(v1::ErrorReason::NodeNotFound, format!("node {node_id} is not a member")))
    })
}

fn unexpected(message: &str) -> Status {
    Status::new(Code::DataLoss, message)
}
