//! The stored records of the namespace catalog.

use std::collections::BTreeMap;

use prost::Message;

use crate::command::{BootstrapNode, Partition, Quotas, namespace_of};

/// A row of [`crate::Table::Catalog`] that describes a namespace and its placement.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceRecord {
    /// The namespace's name, unique among existing namespaces.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The ID of the namespace's Raft group. Group IDs are never reused.
    #[prost(uint64, tag = "2")]
    pub group_id: u64,
    /// The desired number of replicas.
    #[prost(uint32, tag = "3")]
    pub replicas: u32,
    /// The zones in which replicas may be placed. An empty list allows any zone.
    #[prost(string, repeated, tag = "4")]
    pub zones: Vec<String>,
    /// The namespace's storage quotas.
    #[prost(message, required, tag = "5")]
    pub quotas: Quotas,
    /// The nodes that bootstrapped the namespace. This list does not change when the namespace moves.
    #[prost(message, repeated, tag = "6")]
    pub bootstrap_nodes: Vec<BootstrapNode>,
    /// The nodes that should host the namespace.
    #[prost(uint64, repeated, tag = "7")]
    pub nodes: Vec<u64>,
    /// The members of `nodes` that are not yet known to have a replica.
    #[prost(uint64, repeated, tag = "8")]
    pub joining: Vec<u64>,
    /// The nodes that the namespace is moving away from. They are no longer in `nodes`, but keep their replicas until
    /// the move completes.
    #[prost(uint64, repeated, tag = "9")]
    pub leaving: Vec<u64>,
    /// The number of placement changes since the namespace was created.
    #[prost(uint64, tag = "10")]
    pub epoch: u64,
    /// The cluster time of the last placement change. Initially, this is the namespace's creation time.
    #[prost(uint64, tag = "11")]
    pub placed_at_ms: u64,
    /// The cluster time at which the namespace was created.
    #[prost(uint64, tag = "12")]
    pub created_at_ms: u64,
    /// An ID for the data that the namespace was restored from, or 0 if the namespace was created empty. See
    /// [`crate::CreateNamespace::origin`].
    #[prost(fixed64, tag = "13")]
    pub origin: u64,
    /// Whether the namespace is being deleted. See [`crate::DeleteNamespace`].
    #[prost(bool, tag = "14")]
    pub is_deleting: bool,
    /// Set if this record is one partition of a namespace. Its name then ends with `#` and the index.
    #[prost(message, optional, tag = "15")]
    pub partition: Option<Partition>,
}

impl NamespaceRecord {
    /// Returns the name that clients, permissions and handles use. It differs from `name` only for a partition.
    pub fn namespace(&self) -> &str {
        namespace_of(&self.name)
    }

    /// Returns the quotas that this Raft group enforces. A partition has its share of the messages and bytes.
    pub fn own_quotas(&self) -> Quotas {
        let count = self.partition.map_or(1, |partition| u64::from(partition.count));
        Quotas {
            messages: self.quotas.messages.div_ceil(count),
            bytes: self.quotas.bytes.div_ceil(count),
            ..self.quotas
        }
    }

    /// Returns `true` while the namespace is moving to a different set of nodes.
    pub fn is_moving(&self) -> bool {
        !self.joining.is_empty() || !self.leaving.is_empty()
    }

    /// Returns `true` if the node should currently host a replica.
    pub fn is_on(&self, node_id: u64) -> bool {
        self.nodes.contains(&node_id) || self.leaving.contains(&node_id)
    }
}

/// The header row of [`crate::Table::Catalog`]. Absent until one of its fields is set.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CatalogRecord {
    /// The last allocated group ID, or 0 if none has been allocated.
    #[prost(uint64, tag = "1")]
    pub last_group: u64,
    /// The IDs of the draining nodes, in ascending order.
    #[prost(uint64, repeated, tag = "2")]
    pub draining: Vec<u64>,
    /// The first and last group ID of each range that was skipped after an accepted data loss.
    #[prost(btree_map = "uint64, uint64", tag = "3")]
    pub skipped: BTreeMap<u64, u64>,
}
