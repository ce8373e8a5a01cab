//! Placement errors.

/// An error returned when a Raft group's replicas cannot be assigned to nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The requested replica count is zero.
    #[error("`replicas` must be at least 1")]
    NoReplicas,
    /// A requested zone has no nodes, or all of its nodes are draining or permanently lost.
    #[error("`zones` includes `{zone}`, but no node in that zone can host a replica; add a node or remove the zone")]
    EmptyZone {
        /// The first requested zone without an eligible node.
        zone: String,
    },
    /// There are fewer eligible nodes than replicas.
    #[error(
        "`replicas` is {replicas}, but only {nodes} of the nodes can host a replica; add nodes or lower `replicas`"
    )]
    TooFewNodes {
        /// The requested replica count.
        replicas: usize,
        /// The number of nodes in the allowed zones that are neither draining nor permanently lost.
        nodes: usize,
    },
    /// There are enough eligible nodes, but too few are up to elect a leader.
    #[error(
        "not enough eligible nodes are running: a quorum of {replicas} replicas requires {} (found {up})",
        replicas / 2 + 1
    )]
    TooFewUp {
        /// The requested replica count.
        replicas: usize,
        /// The number of running nodes in the allowed zones.
        up: usize,
    },
}
