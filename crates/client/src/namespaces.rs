//! Namespaces, and the nodes that they are placed on. Changing them is for administrators.

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::v1::namespaces_client::NamespacesClient;
use dwell_proto::v1::restore_namespace_request::Part;
use dwell_proto::{DEFAULT_NAMESPACE, v1};
use futures::{Stream, StreamExt as _, stream};

use crate::call::Policy;
use crate::client::{Client, PAGE};
use crate::connections::Channel;
use crate::error::Error;

/// How long a new namespace may rightly take until it has a leader.
const CREATE_WAIT: Duration = Duration::from_secs(20);
/// A backup that is taken more slowly than this is given up.
const RESTORED_BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// What a namespace is made with, or what is to change of it. What is not set is the default, or stays.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceSettings {
    /// On how many nodes it is: 1, 3 or 5. Default: three, or one if the cluster has fewer nodes.
    pub replicas: Option<u32>,
    /// It is placed in these zones only, for good. Default: in any.
    pub zones: Vec<String>,
    /// The most queues. Default, and 0: no limit.
    pub queues_max: Option<u64>,
    /// The most messages, scheduled, ready and leased ones together. Default, and 0: no limit.
    pub messages_max: Option<u64>,
    /// The most bytes of bodies and headers. Default, and 0: no limit.
    pub bytes_max: Option<u64>,
    /// The most connections of AMQP at each node. Default, and 0: no limit.
    pub connections_max: Option<u64>,
}

impl NamespaceSettings {
    /// See [`NamespaceSettings::replicas`].
    pub fn replicas(mut self, replicas: u32) -> NamespaceSettings {
        self.replicas = Some(replicas);
        self
    }

    /// One more of [`NamespaceSettings::zones`].
    pub fn zone(mut self, zone: impl Into<String>) -> NamespaceSettings {
        self.zones.push(zone.into());
        self
    }

    /// See [`NamespaceSettings::queues_max`].
    pub fn queues_max(mut self, queues: u64) -> NamespaceSettings {
        self.queues_max = Some(queues);
        self
    }

    /// See [`NamespaceSettings::messages_max`].
    pub fn messages_max(mut self, messages: u64) -> NamespaceSettings {
        self.messages_max = Some(messages);
        self
    }

    /// See [`NamespaceSettings::bytes_max`].
    pub fn bytes_max(mut self, bytes: u64) -> NamespaceSettings {
        self.bytes_max = Some(bytes);
        self
    }

    /// See [`NamespaceSettings::connections_max`].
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
        }
    }
}

/// These calls are the cluster's: they do the same whatever the client's own namespace is. Servers of before namespaces answer
/// them with an error that [`Error::is_unimplemented`], but for [`Client::create_namespace`].
impl Client {
    /// Makes a namespace, or finds it with these replicas and zones, and returns when it takes calls. Errors:
    /// [`Error::AlreadyExists`] if it exists with others; [`Error::FailedPrecondition`] if there are fewer nodes than replicas, if
    /// no node is in one of the zones, or a member is too old; [`Error::InvalidArgument`].
    pub async fn create_namespace(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
    ) -> Result<v1::CreateNamespaceResponse, Error> {
        let message = settings.creation(name.into());
        let outcome = self.core.call(Policy { server_wait: CREATE_WAIT, ..Policy::DECLARE }, |channel| {
            let request = message.clone();
            async move { namespaces(channel).create_namespace(request).await }
        });
        match outcome.await.result {
            // In the middle of an upgrade the leader may be such a one, and it says nothing of why.
            Err(error) if error.is_unimplemented() => {
                Err(Error::FailedPrecondition("a node is too old for namespaces: upgrade all members first".into()))
            }
            created => created,
        }
    }

    /// Makes a namespace of what a backup has of one: the `manifest` of its [`v1::BackupBegin`], and the pieces that `chunks` gives
    /// each time it is called, which have `bytes` together. Returns when it takes calls, on one node; its other replicas follow.
    /// Errors: those of [`Client::create_namespace`], but [`Error::AlreadyExists`] if it exists at all;
    /// [`Error::InvalidArgument`] if the pieces are not whole; [`Error::Unknown`] if the call broke off, which is not repeated.
    pub async fn restore_namespace<S: Stream<Item = v1::BackupChunk> + Send + 'static>(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
        (manifest, bytes): (Bytes, u64),
        chunks: impl Fn() -> S,
    ) -> Result<v1::Namespace, Error> {
        let begin = v1::RestoreBegin { namespace: Some(settings.creation(name.into())), manifest };
        // This call is repeated until there is a leader, and finds it.
        self.describe_namespace(DEFAULT_NAMESPACE).await?;
        let server_wait = CREATE_WAIT + Duration::from_secs(bytes / RESTORED_BYTES_PER_SECOND_MIN);
        let outcome = self.core.call(Policy { server_wait, ..Policy::ONCE }, |channel| {
            let parts = stream::iter([Part::Begin(begin.clone())]).chain(chunks().map(Part::Chunk));
            let requests = parts.map(|part| v1::RestoreNamespaceRequest { part: Some(part) }).boxed();
            async move { namespaces(channel).restore_namespace(requests).await }
        });
        Ok(outcome.await.result?.namespace.unwrap_or_default())
    }

    /// Changes those settings of a namespace that are set here. Replicas come and go afterwards. Errors: [`Error::NotFound`];
    /// [`Error::FailedPrecondition`] for `default`, or if there are fewer nodes than replicas; [`Error::InvalidArgument`] for zones.
    pub async fn update_namespace(
        &self,
        name: impl Into<String>,
        settings: NamespaceSettings,
    ) -> Result<v1::Namespace, Error> {
        let NamespaceSettings { replicas, zones, queues_max, messages_max, bytes_max, connections_max } = settings;
        if !zones.is_empty() {
            return Err(Error::InvalidArgument("`zones` stay as the namespace was made".into()));
        }
        let name = name.into();
        let message =
            v1::UpdateNamespaceRequest { name, replicas, queues_max, messages_max, bytes_max, connections_max };
        let outcome = self.core.call(Policy::WRITE, |channel| {
            let request = message.clone();
            async move { namespaces(channel).update_namespace(request).await }
        });
        Ok(outcome.await.result?.namespace.unwrap_or_default())
    }

    /// Deletes a namespace with all that is in it, and the permissions for it. False if it was not there, which may be the work of
    /// an attempt whose answer was lost. Errors: [`Error::FailedPrecondition`] for `default`.
    pub async fn delete_namespace(&self, name: impl Into<String>) -> Result<bool, Error> {
        let message = v1::DeleteNamespaceRequest { name: name.into() };
        let outcome = self.core.call(Policy::REVOKE, |channel| {
            let request = message.clone();
            async move { namespaces(channel).delete_namespace(request).await }
        });
        Ok(outcome.await.result?.deleted)
    }

    /// One namespace: its settings, where it is, and what it holds. Errors: [`Error::NotFound`].
    pub async fn describe_namespace(&self, name: impl Into<String>) -> Result<v1::Namespace, Error> {
        let message = v1::DescribeNamespaceRequest { name: name.into() };
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(message.clone());
            async move { namespaces(channel).describe_namespace(request).await }
        });
        Ok(outcome.await.result?.namespace.unwrap_or_default())
    }

    /// All namespaces by name, `default` among them.
    pub async fn list_namespaces(&self) -> Result<Vec<v1::Namespace>, Error> {
        let mut message = v1::ListNamespacesRequest { page_size: PAGE, ..Default::default() };
        let mut found = Vec::new();
        loop {
            let outcome = self.core.call(Policy::READ, |channel| {
                let request = self.read_request(message.clone());
                async move { namespaces(channel).list_namespaces(request).await }
            });
            let page = outcome.await.result?;
            found.extend(page.namespaces);
            if page.next_page_token.is_empty() {
                return Ok(found);
            }
            message.page_token = page.next_page_token;
        }
    }

    /// Has all replicas moved away from a node, and no more placed on it. Returns at once, with how many it holds still besides that
    /// of `default`. Errors: [`Error::NotFound`]; [`Error::FailedPrecondition`] if a namespace would have too few nodes.
    pub async fn drain_node(&self, node_id: u64) -> Result<u32, Error> {
        self.drain(v1::DrainNodeRequest { node_id, cancel: false }).await
    }

    /// Lets a node that was drained take replicas again. Answers how many it holds. Errors: [`Error::NotFound`].
    pub async fn cancel_drain(&self, node_id: u64) -> Result<u32, Error> {
        self.drain(v1::DrainNodeRequest { node_id, cancel: true }).await
    }

    async fn drain(&self, message: v1::DrainNodeRequest) -> Result<u32, Error> {
        let outcome =
            self.core.call(Policy::WRITE, |channel| async move { namespaces(channel).drain_node(message).await });
        Ok(outcome.await.result?.replicas)
    }

    /// What the nodes hold, and what is being moved.
    pub async fn placement(&self) -> Result<v1::GetPlacementResponse, Error> {
        let outcome = self.core.call(Policy::READ, |channel| {
            let request = self.read_request(v1::GetPlacementRequest {});
            async move { namespaces(channel).get_placement(request).await }
        });
        outcome.await.result
    }

    /// For calls whose requests have no field for the namespace: a server of before namespaces would do them to `default`. Where the
    /// namespace exists, no member is that old.
    pub(crate) async fn check_namespace(&self) -> Result<(), Error> {
        if self.core.scope.is_default() {
            return Ok(());
        }
        match self.describe_namespace(self.namespace()).await {
            Err(error) if error.is_unimplemented() => {
                Err(Error::FailedPrecondition("the server is too old for namespaces".into()))
            }
            described => described.map(drop),
        }
    }
}

fn namespaces(channel: Channel) -> NamespacesClient<Channel> {
    NamespacesClient::new(channel)
}
