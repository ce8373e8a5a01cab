//! Types that describe placement changes and the reasons for them. Each change adds, removes or replaces one replica.

/// The reason for moving a replica. The variants are ordered from most to least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// One of the group's nodes is permanently unavailable.
    Gone,
    /// The group has fewer replicas than configured.
    TooFewReplicas,
    /// One of the group's nodes is draining.
    Draining,
    /// The group has more replicas than configured.
    TooManyReplicas,
    /// The group could be spread more evenly across zones, or has a replica outside its allowed zones.
    Zones,
    /// A node that hosts this group has at least two more replicas in total than some other node.
    Count,
    /// One of the group's nodes stores far more data than other nodes.
    Bytes,
}

impl Reason {
    /// Returns the name used in logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Gone => "gone",
            Self::TooFewReplicas => "too_few_replicas",
            Self::Draining => "draining",
            Self::TooManyReplicas => "too_many_replicas",
            Self::Zones => "zones",
            Self::Count => "count",
            Self::Bytes => "bytes",
        }
    }
}

/// The addition, removal or replacement of one replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    /// The index of the group.
    pub group: usize,
    /// The replica to remove, as an index into the group's node list. A cluster-wide node index would be ambiguous,
    /// because all unknown nodes map to the same placeholder.
    pub slot: Option<usize>,
    /// The node that receives a new replica.
    pub to: Option<usize>,
    pub reason: Reason,
}
