//! Namespaces and their placement on nodes. Changes require administrator rights.

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::api::MessageStream;
use dwell_proto::v1::restore_namespace_request::Part;
use dwell_proto::{DEFAULT_NAMESPACE, v1};
use futures::{Stream, StreamExt as _, stream};

use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
use crate::types::error::Error;

/// The time allowed for a new namespace to elect a leader.
const CREATE_WAIT: Duration = Duration::from_secs(20);
/// The time allowed for a restore. The duration of a replay is not known in advance.
const RESTORE_WAIT: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum amount of data in one request of a restore.
const RESTORE_REQUEST_BYTES_MAX: usize = 2 << 20;

/// A part of the data for [`Client::restore_namespace`], in the order of the variants.
#[derive(Debug, Clone)]
pub enum RestorePart {
    /// A chunk of the base.
    Chunk(Bytes),
    /// The next archived log entry.
    Entry(Bytes),
    /// The point of the next partition, whose data follows.
    NextPartition(v1::RestorePoint),
    /// The end marker. The cluster discards an upload that lacks it.
    End,
}

impl RestorePart {
    /// Splits the part into requests that the server accepts.
    fn split(self) -> Vec<Part> {
        let (mut data, last): (Bytes, fn(Bytes) -> Part) = match self {
            RestorePart::Chunk(data) => (data, Part::Chunk),
            RestorePart::Entry(data) => (data, Part::Entry),
            RestorePart::NextPartition(point) => return vec![Part::NextPartition(point)],
            RestorePart::End => return vec![Part::End(v1::RestoreEnd {})],
        };
        let mut parts = Vec::new();
        while data.len() > RESTORE_REQUEST_BYTES_MAX {
            parts.push(Part::Prefix(data.split_to(RESTORE_REQUEST_BYTES_MAX)));
        }
        parts.push(last(data));
        parts
    }
}

/// Settings for creating or updating a namespace.
///
/// When creating a namespace, unset fields use their defaults. When updating a namespace, they are left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceSettings {
    /// The number of replicas: 1, 3 or 5. Defaults to 3, or to 1 if the cluster has fewer than three nodes.
    pub replicas: Option<u32>,
    /// The zones in which replicas may be placed. Defaults to all zones, and cannot be changed after the namespace is
    /// created.
    pub zones: Vec<String>,
    /// The maximum number of queues. The default, 0, means unlimited.
    pub queues_max: Option<u64>,
    /// The maximum number of messages in all states. The default is 0, which means no limit.
    pub messages_max: Option<u64>,
    /// The maximum total size of bodies, headers and failure details, in bytes. The default, 0, means unlimited.
    pub bytes_max: Option<u64>,
    /// The maximum number of AMQP connections per node. The default, 0, means unlimited.
    pub connections_max: Option<u64>,
    /// The number of partitions, from 2 to 64. The default, 0, creates an ordinary namespace. It cannot be changed.
    #[doc(hidden)]
    pub partitions: u32,
}

impl NamespaceSettings {
    /// Sets [`NamespaceSettings::replicas`].
    pub fn replicas(mut self, replicas: u32) -> NamespaceSettings {
        self.replicas = Some(replicas);
        self
    }

    /// Adds a zone to [`NamespaceSettings::zones`].
    pub fn zone(mut self, zone: impl Into<String>) -> NamespaceSettings {
        self.zones.push(zone.into());
        self
    }

    /// Sets [`NamespaceSettings::queues_max`].
    pub fn queues_max(mut self, queues: u64) -> NamespaceSettings {
        self.queues_max = Some(queues);
        self
    }

    /// Sets [`NamespaceSettings::messages_max`].
    pub fn messages_max(mut self, messages: u64) -> NamespaceSettings {
        self.messages_max = Some(messages);
        self
    }

    /// Sets [`NamespaceSettings::bytes_max`].
    pub fn bytes_max(mut self, bytes: u64) -> NamespaceSettings {
        self.bytes_max = Some(bytes);
        self
    }

    /// Sets [`NamespaceSettings::connections_max`].
    pub fn connections_max(mut self, connections: u64) -> NamespaceSettings {
        self.connections_max = Some(connections);
        self
    }

    fn creation(self, name: String) -> v1::CreateNamespaceRequest {
        let quotas = v1::Quotas {
            queues: self.queues_max.unwrap_or_default(),
            messages: self.messages_max.unwrap_or_default(),
            bytes: self.bytes_max.unwrap_or_default(),
            connections: self.connections_max.unwrap_or_default(),
        };
        v1::CreateNamespaceRequest {
            name,
            replicas: self.replicas.unwrap_or_default(),
            zones: self.zones,
            quotas: Some(quotas),
            partitions: self.partitions,
        }
    }
}

/// Namespace administration. These calls are cluster-wide and do not depend on the client's namespace.
impl Client {
    /// Creates a namespace and waits until it accepts requests.
    ///
    /// Also succeeds if the namespace already exists with the same replica count and zones.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the namespace exists, but its replica count or zones differ.
    /// - [`Error::FailedPrecondition`] if there are fewer nodes than replicas, or a zone has no nodes.
    /// - [`Error::InvalidArgument`] if the name or settings are invalid.
    pub async fn create_namespace(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
    ) -> Result<v1::CreateNamespaceResponse, Error> {
        let message = settings.creation(name.into());
        self.core.call(Policy { server_wait: CREATE_WAIT, ..Policy::DECLARE }, message).await.result
    }

    /// Creates a paused namespace from a backup or an archive.
    ///
    /// Each call to `parts` must return a stream of all the data. This method completes once the namespace
    /// accepts requests on one node; the other replicas are added afterward.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the namespace exists, regardless of its settings.
    /// - [`Error::InvalidArgument`] if the backup is incomplete or corrupt.
    /// - [`Error::Unknown`] if the call was interrupted. It is not retried.
    /// - Any other error from [`Client::create_namespace`].
    pub async fn restore_namespace<S: Stream<Item = RestorePart> + Send + 'static>(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
        point: v1::RestorePoint,
        parts: impl Fn() -> S,
    ) -> Result<v1::Namespace, Error> {
        let begin = v1::RestoreBegin { namespace: Some(settings.creation(name.into())), point: Some(point) };
        // The restore request is never retried, so first make a retryable call to locate the leader.
        self.describe_namespace(DEFAULT_NAMESPACE).await?;
        let outcome = self.core.call_with(Policy { server_wait: RESTORE_WAIT, ..Policy::ONCE }, || {
            let parts =
                stream::iter([Part::Begin(begin.clone())]).chain(parts().flat_map(|part| stream::iter(part.split())));
            tonic::Request::new(MessageStream::new(
                parts.map(|part| Ok(v1::RestoreNamespaceRequest { part: Some(part) })),
            ))
        });
        Ok(outcome.await.result?.namespace.unwrap_or_default())
    }

    /// Updates a namespace's settings. Any value that is not specified in `settings` is left unchanged.
    ///
    /// Replicas are added or removed in the background.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the namespace does not exist.
    /// - [`Error::FailedPrecondition`] for the `default` namespace, or if there are fewer nodes than replicas.
    /// - [`Error::InvalidArgument`] if `zones` is set.
    pub async fn update_namespace(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
    ) -> Result<v1::Namespace, Error> {
        let NamespaceSettings { replicas, zones, queues_max, messages_max, bytes_max, connections_max, partitions } =
            settings;
        if !zones.is_empty() {
            return Err(Error::InvalidArgument("`zones` cannot be changed after a namespace is created".into()));
        }
        if partitions != 0 {
            return Err(Error::InvalidArgument("`partitions` cannot be changed after a namespace is created".into()));
        }
        let name = name.into();
        let message =
            v1::UpdateNamespaceRequest { name, replicas, queues_max, messages_max, bytes_max, connections_max };
        Ok(self.core.call(Policy::WRITE, message).await.result?.namespace.unwrap_or_default())
    }

    /// Deletes a namespace, including its contents and permissions.
    ///
    /// Returns `false` if the namespace did not exist. This can also happen when a successful deletion is retried
    /// because its response was lost.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] for the `default` namespace, or if a majority of the namespace's nodes is
    /// not responding.
    pub async fn delete_namespace(&self, name: impl Into<String>) -> Result<bool, Error> {
        let message = v1::DeleteNamespaceRequest { name: name.into() };
        Ok(self.core.call(Policy::REVOKE, message).await.result?.deleted)
    }

    /// Returns a namespace's settings, placement and usage.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the namespace does not exist.
    pub async fn describe_namespace(&self, name: impl Into<String>) -> Result<v1::Namespace, Error> {
        let message = v1::DescribeNamespaceRequest { name: name.into() };
        Ok(self.read(message).await?.namespace.unwrap_or_default())
    }

    /// Returns all namespaces, including `default`, sorted by name.
    pub async fn list_namespaces(&self) -> Result<Vec<v1::Namespace>, Error> {
        self.read_namespaces(false).await
    }

    /// Returns all Raft groups, sorted by name. A partitioned namespace has one per partition, named as in `shop#0`, and
    /// any other namespace has one with its own name.
    pub async fn list_groups(&self) -> Result<Vec<v1::Namespace>, Error> {
        self.read_namespaces(true).await
    }

    /// Returns the Raft groups of one namespace, or the one partition that `name` names. See [`Self::list_groups`].
    /// The partitions that a salvage has dropped are left out.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the namespace does not exist.
    pub async fn groups_of(&self, name: &str) -> Result<Vec<v1::Namespace>, Error> {
        let namespace = self.describe_namespace(name).await?;
        if namespace.partitions == 0 || name.contains('#') {
            return Ok(vec![namespace]);
        }
        let names = (0..namespace.partitions).map(|index| format!("{name}#{index}"));
        let partitions = futures::future::join_all(names.map(|name| self.describe_namespace(name))).await;
        partitions.into_iter().filter(|partition| !matches!(partition, Err(Error::NotFound(_)))).collect()
    }

    async fn read_namespaces(&self, by_group: bool) -> Result<Vec<v1::Namespace>, Error> {
        let request = |page_token| v1::ListNamespacesRequest { page_size: PAGE, page_token, by_group };
        self.read_pages(request, |page| (page.namespaces, page.next_page_token)).await
    }

    /// Returns the recovery point of a restored namespace and what is overdue in it, or `None` if it is not paused.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the namespace does not exist.
    pub async fn pause_status(&self, name: impl Into<String>) -> Result<Option<v1::PauseStatus>, Error> {
        let client = self.with_namespace(name);
        Ok(client.read(v1::GetPauseStatusRequest {}).await?.pause)
    }

    /// Lets a restored namespace deliver messages and fire schedules.
    ///
    /// Returns `false` if the namespace was not paused. This can also happen when a successful call is retried because
    /// its response was lost.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the namespace does not exist.
    /// - [`Error::InvalidArgument`] if `name` is empty.
    pub async fn resume_namespace(&self, name: impl Into<String>) -> Result<bool, Error> {
        let name: String = name.into();
        // An empty name would select `default`, and resuming cannot be undone.
        if name.is_empty() {
            return Err(Error::InvalidArgument("`name` must not be empty".into()));
        }
        let client = self.with_namespace(name);
        Ok(client.core.call(Policy::WRITE, v1::ResumeNamespaceRequest {}).await.result?.resumed)
    }

    /// Starts moving all replicas off a node and stops placing new ones on it.
    ///
    /// Returns immediately with the number of replicas still on the node, excluding the `default` namespace.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the node is not a member.
    /// - [`Error::FailedPrecondition`] if a namespace would be left with too few nodes.
    pub async fn drain_node(&self, node_id: u64) -> Result<u32, Error> {
        self.drain(v1::DrainNodeRequest { node_id, cancel: false }).await
    }

    /// Allows replicas to be placed on a drained node again. Returns the number of replicas on it.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the node is not a member.
    pub async fn cancel_drain(&self, node_id: u64) -> Result<u32, Error> {
        self.drain(v1::DrainNodeRequest { node_id, cancel: true }).await
    }

    async fn drain(&self, message: v1::DrainNodeRequest) -> Result<u32, Error> {
        Ok(self.core.call(Policy::WRITE, message).await.result?.replicas)
    }

    /// Returns how replicas are distributed across the nodes, along with any replica moves in progress.
    pub async fn placement(&self) -> Result<v1::GetPlacementResponse, Error> {
        self.read(v1::GetPlacementRequest {}).await
    }
}
