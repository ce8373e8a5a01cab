//! Commands for the namespace catalog, which is stored in the system group.

/// The name of the default namespace, which is stored in the system Raft group. This namespace is replicated on every
/// member and is not listed in the catalog.
pub(crate) const DEFAULT_NAMESPACE: &str = "default";

/// A namespace's quotas. A value of 0 means unlimited. The server enforces them for requests, and the state machine
/// for schedules (see [`StorageLimits`](super::StorageLimits)).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Quotas {
    /// The maximum number of queues.
    #[prost(uint64, tag = "1")]
    pub queues: u64,
    /// The maximum total number of scheduled, ready and leased messages.
    #[prost(uint64, tag = "2")]
    pub messages: u64,
    /// The maximum total size of message bodies, headers and failure details, in bytes.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The maximum number of AMQP connections per node.
    #[prost(uint64, tag = "4")]
    pub connections: u64,
}

/// An initial member of a namespace's Raft group. All initial members must bootstrap with the same list of node IDs and
/// addresses.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BootstrapNode {
    /// The node's ID in the cluster.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The address that other nodes connect to.
    #[prost(string, tag = "2")]
    pub peer_address: String,
    /// The address that clients connect to.
    #[prost(string, tag = "3")]
    pub client_address: String,
}

/// A command that creates a namespace and assigns it a unique Raft group ID. The command has no effect if the namespace
/// already exists with the same replica count and zones.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CreateNamespace {
    /// The namespace's name. It may contain letters, digits, `-`, `_` and `.`, and must start with a letter or digit.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of replicas: 1, 3 or 5.
    #[prost(uint32, tag = "2")]
    pub replicas: u32,
    /// The zones in which replicas may be placed. The order does not matter. If empty, all zones are allowed.
    #[prost(string, repeated, tag = "3")]
    pub zones: Vec<String>,
    /// The namespace's quotas.
    #[prost(message, required, tag = "4")]
    pub quotas: Quotas,
    /// The nodes that host the initial replicas. Ignored if the namespace already exists.
    #[prost(message, repeated, tag = "5")]
    pub bootstrap_nodes: Vec<BootstrapNode>,
    /// The ID of the restored data that the namespace starts with, or 0 to start empty.
    ///
    /// If this is set, the node that holds the restored data must be the only bootstrap node. If the namespace already
    /// exists, it must have the same `origin`. The data of partition `p` has the ID `origin + p`.
    #[prost(fixed64, tag = "6")]
    pub origin: u64,
    /// The user who gets all permissions in the new namespace. Ignored if the namespace already exists, or if this is
    /// not a local user.
    #[prost(string, tag = "7")]
    pub creator: String,
    /// The initial nodes of each partition, in place of `bootstrap_nodes`. Empty for an ordinary namespace.
    #[prost(message, repeated, tag = "8")]
    pub partitions: Vec<PartitionNodes>,
}

/// The nodes that host the initial replicas of one partition.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PartitionNodes {
    /// See [`CreateNamespace::bootstrap_nodes`].
    #[prost(message, repeated, tag = "1")]
    pub bootstrap_nodes: Vec<BootstrapNode>,
}

/// A command that updates the given settings of a namespace. It does not move replicas; see [`PlaceNamespace`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of replicas: 1, 3 or 5.
    #[prost(uint32, optional, tag = "2")]
    pub replicas: Option<u32>,
    /// See [`Quotas::queues`].
    #[prost(uint64, optional, tag = "3")]
    pub queues_max: Option<u64>,
    /// See [`Quotas::messages`].
    #[prost(uint64, optional, tag = "4")]
    pub messages_max: Option<u64>,
    /// See [`Quotas::bytes`].
    #[prost(uint64, optional, tag = "5")]
    pub bytes_max: Option<u64>,
    /// See [`Quotas::connections`].
    #[prost(uint64, optional, tag = "6")]
    pub connections_max: Option<u64>,
}

/// A command that starts to delete a namespace, and revokes all permissions for it. Nodes that apply this stop serving
/// the namespace. Its name stays taken until [`FinishDeletion`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// A command that removes a namespace that is being deleted from the catalog. Has no effect on any other namespace.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FinishDeletion {
    /// The namespace's group ID. The server must check that the group can no longer commit entries.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
}

/// A command that assigns a namespace's replicas to nodes. It is accepted even if replicas are still being moved for an
/// earlier assignment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PlaceNamespace {
    /// The ID of the namespace's Raft group. Unlike names, group IDs are never reused, so a stale command cannot affect
    /// a new namespace with the same name.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// The expected placement epoch, a version number that increases whenever the namespace's replicas are reassigned.
    /// The command is rejected if the current epoch differs.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The complete list of nodes that should host a replica, without duplicates.
    #[prost(uint64, repeated, tag = "3")]
    pub nodes: Vec<u64>,
}

/// A command that marks the migration of a namespace's replicas as complete.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SettleNamespace {
    /// The namespace's group ID.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// The version of the replica assignment to mark as complete. The command is rejected if there is a newer
    /// assignment.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// A command that starts or cancels a drain, which moves all namespace replicas off a node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DrainNode {
    /// The node's ID. The server must check that the node is a cluster member, because the state machine does not.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// Whether to cancel the drain, so that the node can host replicas again.
    #[prost(bool, tag = "2")]
    pub cancel: bool,
}

/// A command that ends the pause after a restore. It is applied in the namespace's own Raft group, and does nothing if
/// the namespace is running.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ResumeNamespace {}
