//! The planner's input: nodes and groups.

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The unique node ID.
    pub id: u64,
    /// The node's failure domain. Nodes with an empty zone name are treated as being in the same zone.
    pub zone: String,
    /// The node's availability for placement.
    pub state: NodeState,
}

/// The availability of a node for placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node is reachable. It can host new replicas and become a leader.
    Up,
    /// The node is unreachable but may recover. It keeps its replicas and receives no new ones.
    Silent,
    /// The node is reachable, and its replicas are being moved to other nodes.
    Draining,
    /// The node is considered permanently lost. Its replicas are rebuilt on other nodes.
    Gone,
}

impl NodeState {
    pub(crate) fn is_reachable(self) -> bool {
        matches!(self, Self::Up | Self::Draining)
    }

    pub(crate) fn keeps_replicas(self) -> bool {
        matches!(self, Self::Up | Self::Silent)
    }
}

/// A Raft group and the nodes that hold its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPlacement {
    /// The unique group ID.
    pub group_id: u64,
    /// The desired number of replicas.
    pub replicas: usize,
    /// The zones in which replicas are allowed. If empty, all zones are allowed.
    pub zones: Vec<String>,
    /// The nodes that host the group, or that will host it once the current move completes. A node that is not in the
    /// cluster is treated as [`NodeState::Gone`].
    pub nodes: Vec<u64>,
    /// The leader's node ID, if known. An unreachable leader is ignored.
    pub leader: Option<u64>,
    /// The size of one replica, in bytes.
    pub bytes: u64,
    /// Whether a replica move is in progress for this Raft group.
    pub is_moving: bool,
    /// Whether the move in progress has taken much longer than expected.
    pub is_overdue: bool,
}

/// Returns true if a group restricted to `zones` may have a replica in `zone`.
pub(crate) fn allows(zones: &[String], zone: &str) -> bool {
    zones.is_empty() || zones.iter().any(|allowed| allowed == zone)
}
