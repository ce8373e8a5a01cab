//! Rows of the catalog of namespaces.

use prost::Message;

use crate::command::{Founder, Quotas};

/// A row of [`crate::Table::Catalog`]: a namespace, and where it is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceRecord {
    /// Unique among the namespaces that there are.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Of its Raft group; never given out again.
    #[prost(uint64, tag = "2")]
    pub group_id: u64,
    /// On how many nodes it is to be.
    #[prost(uint32, tag = "3")]
    pub replicas: u32,
    /// It is placed in these zones only; empty: in any.
    #[prost(string, repeated, tag = "4")]
    pub zones: Vec<String>,
    /// The most that it may hold.
    #[prost(message, required, tag = "5")]
    pub quotas: Quotas,
    /// The nodes that it began on, wherever it is now.
    #[prost(message, repeated, tag = "6")]
    pub founders: Vec<Founder>,
    /// Where it is to be.
    #[prost(uint64, repeated, tag = "7")]
    pub nodes: Vec<u64>,
    /// Those of `nodes` that are not known to have it yet.
    #[prost(uint64, repeated, tag = "8")]
    pub joining: Vec<u64>,
    /// Not among `nodes`, and host it until the move is settled.
    #[prost(uint64, repeated, tag = "9")]
    pub leaving: Vec<u64>,
    /// How often it was placed since it was made.
    #[prost(uint64, tag = "10")]
    pub epoch: u64,
    /// Machine time of the last placing, or of its making.
    #[prost(uint64, tag = "11")]
    pub placed_at_ms: u64,
    /// Machine time of its making.
    #[prost(uint64, tag = "12")]
    pub created_at_ms: u64,
    /// See [`crate::CreateNamespace::origin`].
    #[prost(fixed64, tag = "13")]
    pub origin: u64,
}

impl NamespaceRecord {
    /// True from a placing that changes its nodes until that is settled.
    pub fn is_moving(&self) -> bool {
        !self.joining.is_empty() || !self.leaving.is_empty()
    }

    /// True if this node is to host a replica now.
    pub fn is_on(&self, node_id: u64) -> bool {
        self.nodes.contains(&node_id) || self.leaving.contains(&node_id)
    }
}

/// The row of [`crate::Table::Catalog`] that is of no namespace. Absent until one is made, or a node drained.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CatalogRecord {
    /// Last id given to a namespace's group; 0: none was.
    #[prost(uint64, tag = "1")]
    pub last_group: u64,
    /// Nodes that are to hold no replicas, in order.
    #[prost(uint64, repeated, tag = "2")]
    pub draining: Vec<u64>,
}
