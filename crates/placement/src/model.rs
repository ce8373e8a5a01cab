//! What the caller knows of nodes and groups.

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// No two nodes have the same.
    pub id: u64,
    /// What fails together. The nodes that have none are one zone.
    pub zone: String,
    /// Whether it keeps and takes replicas.
    pub state: NodeState,
}

/// Whether a node keeps and takes replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// It answers, and takes replicas and leaders.
    Up,
    /// It does not answer, but may come back: it keeps what it has, and takes nothing.
    Silent,
    /// It answers, and is to be emptied.
    Draining,
    /// It is given up: its replicas are made anew elsewhere.
    Gone,
}

impl NodeState {
    pub(crate) fn answers(self) -> bool {
        matches!(self, Self::Up | Self::Draining)
    }

    pub(crate) fn keeps_replicas(self) -> bool {
        matches!(self, Self::Up | Self::Silent)
    }
}

/// A group, and where it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placed {
    /// No two groups have the same.
    pub group_id: u64,
    /// On how many nodes it is to be.
    pub replicas: usize,
    /// It is placed in these zones only. Empty: in any.
    pub zones: Vec<String>,
    /// The nodes that it is on, or is being moved to. One that is not among the cluster's is [`NodeState::Gone`].
    pub nodes: Vec<u64>,
    /// Who leads it, if that is known. A leader that does not answer is as good as none.
    pub leader: Option<u64>,
    /// Of one replica.
    pub bytes: u64,
    /// Whether its last move is still under way.
    pub is_moving: bool,
    /// Whether that has taken far longer than it should.
    pub is_overdue: bool,
}

/// Whether a group that is bound to `zones` may be in `zone`.
pub(crate) fn allows(zones: &[String], zone: &str) -> bool {
    zones.is_empty() || zones.iter().any(|allowed| allowed == zone)
}
