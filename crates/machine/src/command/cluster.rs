//! The commands that record the cluster's identity and keep IDs unique.

use super::partition::Partition;

/// A command that assigns the cluster ID and records which nodes hold the cluster's data.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Identify {
    /// The cluster ID to assign, or 0 to assign none. Ignored if the cluster already has an ID.
    #[prost(fixed64, tag = "1")]
    pub cluster_id: u64,
    /// The nodes that hold cluster data. They must not rejoin with an empty disk.
    #[prost(uint64, repeated, tag = "2")]
    pub holders: Vec<u64>,
    /// The command format to upgrade to, or 0 to keep the current format. The upgrade is permanent, and every member
    /// must support the new format.
    #[prost(uint32, tag = "3")]
    pub format: u32,
    /// The [incarnation](crate::Machine::incarnation) to assign, or 0 to assign none. Ignored if there is one.
    #[prost(fixed64, tag = "4")]
    pub incarnation: u64,
    /// The [archive whose history has forked](crate::Machine::forked_archive) from the cluster's, or 0 to change nothing.
    #[prost(fixed64, tag = "5")]
    pub forked_archive: u64,
}

/// A command that advances every ID counter, such as that of message sequence numbers, to a value derived from the
/// current time. Each leader proposes it first, so no ID is reused even if the leader's data lacks committed entries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AdvanceIds {
    /// The time according to the nodes' clocks, in milliseconds since the Unix epoch. Cluster time is unsuitable,
    /// because it resumes from the same value each time a backup with a future timestamp is restored.
    #[prost(uint64, tag = "1")]
    pub wall_ms: u64,
    /// The leader's Raft term.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The Raft term in which the leader or one of its voters was started with an operator's consent to data loss, if
    /// any was. The loss counts as a restore, unless the leader of a later term has already reported one.
    #[prost(uint64, optional, tag = "4")]
    pub loss_accepted_in_term: Option<u64>,
    /// The partition that the Raft group is, if it is one.
    #[prost(message, optional, tag = "5")]
    pub partition: Option<Partition>,
}
