//! Why a group cannot be placed.

/// Why a group cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// No replicas were asked for.
    #[error("`replicas` must be at least 1")]
    NoReplicas,
    /// A zone has no node, or only such as are draining or gone.
    #[error("`zones` names `{zone}`, but no node that takes replicas is in that zone")]
    EmptyZone {
        /// The first such zone.
        zone: String,
    },
    /// There are fewer nodes than replicas.
    #[error("`replicas` is {replicas}, but only {nodes} of the nodes can take one")]
    TooFewNodes {
        /// As many were asked for.
        replicas: usize,
        /// Those in the group's zones that are neither draining nor gone.
        nodes: usize,
    },
    /// There are nodes enough, but the group could elect no leader now.
    #[error("`replicas` is {replicas}, which needs {} nodes up, but only {up} of those that can take one answer", replicas / 2 + 1)]
    TooFewUp {
        /// As many were asked for.
        replicas: usize,
        /// The nodes in the group's zones that are up.
        up: usize,
    },
}
