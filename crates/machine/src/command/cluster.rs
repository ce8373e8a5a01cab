//! The command that records the cluster's identity.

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
}
