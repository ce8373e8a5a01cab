//! Cluster time, derived from the clocks of all nodes.
//!
//! Cluster time must not depend on a single clock. Each node samples the wall clocks of the other nodes (`samples`) and
//! computes the *agreed time*: the time that a majority of the clocks agree on (`agreement`). Between samples, the node
//! advances cluster time with its own monotonic clock (`linear_model`) and corrects for that clock's drift (`drift`).
//! The estimate survives a process restart (`checkpoint`). [`ClusterClock`] combines these modules.
//!
//! The design follows TigerBeetle's clock: intervals bounded by round-trip times, Marzullo's algorithm, and a monotonic
//! clock between samples. Dwell differs in two ways, because message delays are measured in cluster time. First, time
//! keeps advancing while the clocks disagree (holdover). Second, a running cluster approaches the agreed time gradually
//! (slewing) instead of jumping to it (stepping).
//!
//! On a test server, a [`ManualClock`] replaces the estimate.

mod agreement;
mod cluster;
mod linear_model;
mod manual;
mod metrics;
mod checkpoint;
mod drift;
mod samples;
mod source;
mod state;
mod status;

#[cfg(test)]
mod tests;

pub use self::cluster::ClusterClock;
pub(crate) use self::cluster::{Reading, Round};
pub use self::manual::ManualClock;
pub use self::metrics::ClockMetrics;
pub use self::source::{Clock, SystemClock};
pub(crate) use self::state::GroupView;
pub use self::status::{ClockMode, ClockStatus, NodeClock};
