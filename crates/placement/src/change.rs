//! A change of one node of one group, and why it is made.

/// Why a group is moved. The more urgent is the lesser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// One of its nodes is gone.
    Gone,
    /// It has fewer replicas than it is to have.
    TooFewReplicas,
    /// One of its nodes is being emptied.
    Draining,
    /// It has more replicas than it is to have.
    TooManyReplicas,
    /// It can be spread better over zones, or has a replica outside of its zones.
    Zones,
    /// One of its nodes has at least two replicas more than another.
    Count,
    /// One of its nodes has far more bytes than others.
    Bytes,
}

impl Reason {
    /// Each of them.
    pub const ALL: [Reason; 7] = [
        Self::Gone,
        Self::TooFewReplicas,
        Self::Draining,
        Self::TooManyReplicas,
        Self::Zones,
        Self::Count,
        Self::Bytes,
    ];

    /// For logs, and as the label of a metric.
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

/// A replica is added, removed, or both.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    /// Its place among the groups.
    pub group: usize,
    /// The replica that goes, by its place among the group's nodes: nodes that are not known cannot be told apart otherwise.
    pub seat: Option<usize>,
    /// The node that gets one.
    pub to: Option<usize>,
    pub reason: Reason,
}
