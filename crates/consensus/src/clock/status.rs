//! The clock synchronization status that is shown to operators and exported as metrics.

use crate::types::NodeId;

/// The synchronization mode of cluster time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockMode {
    /// Cluster time is not initialized yet.
    Unset,
    /// Cluster time is synchronized with a majority of the voters' clocks.
    Agreed,
    /// Too few clocks are reachable and in agreement to form a majority. Cluster time follows the leader's monotonic
    /// clock instead.
    Holdover,
    /// The node is a test server. Cluster time stays paused until it is advanced.
    Manual,
}

impl ClockMode {
    /// Returns the mode's name, for display and for use in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            ClockMode::Unset => "unset",
            ClockMode::Agreed => "agreed",
            ClockMode::Holdover => "holdover",
            ClockMode::Manual => "manual",
        }
    }
}

/// A node's wall clock, as measured by the reporting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeClock {
    /// The node that the clock belongs to.
    pub node_id: NodeId,
    /// The clock's offset from cluster time, in microseconds. Positive if the clock is ahead.
    pub offset_us: i64,
    /// The maximum error of `offset_us`.
    pub uncertainty_us: i64,
    /// Whether this clock agrees with the majority.
    pub agrees: bool,
}

/// One node's view of clock synchronization.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockStatus {
    /// Cluster time in microseconds since the Unix epoch, or `None` until it is initialized.
    pub cluster_us: Option<i64>,
    /// The synchronization mode.
    pub mode: ClockMode,
    /// The amount by which cluster time lags behind the majority of the clocks, in microseconds. `None` if no majority
    /// agrees.
    pub error_us: Option<i64>,
    /// The rate at which cluster time is being corrected, in parts per million. A positive value makes cluster time run
    /// faster.
    pub slew_ppm: i64,
    /// The number of times that cluster time has been set.
    pub settings: u64,
    /// The size of the last jump in cluster time since this process started, in microseconds. A jump occurs when the
    /// whole cluster restarts or when an administrator sets the time.
    pub jumped_us: i64,
    /// This node's clock and all recently sampled peer clocks.
    pub nodes: Vec<NodeClock>,
}
