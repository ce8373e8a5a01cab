//! What time it is: the clocks of this node, and the time that the cluster makes of all its nodes' clocks.
//!
//! Machine time must not hang on one clock. Each node asks the others what their wall clocks show (`samples`), finds out
//! on what a majority of them agrees (`agreement`), and carries machine time on from there by its own monotonic clock
//! (`line`), at a pace that follows what the others show (`pace`). What it knows outlives its process (`notes`).
//! [`ClusterClock`] puts these together.
//!
//! The idea is that of TigerBeetle's clock: intervals bounded by round trips, Marzullo's algorithm, a monotonic clock
//! in between. Unlike there, time goes on without an agreement, and is followed slowly and never jumped to while a
//! cluster lives, because delays are promised by it.

mod agreement;
mod cluster;
mod line;
mod metrics;
mod notes;
mod pace;
mod samples;
mod source;
mod state;
mod status;
#[cfg(test)]
mod tests;

pub use self::cluster::ClusterClock;
pub(crate) use self::cluster::{Reading, Round};
pub use self::metrics::ClockMetrics;
pub use self::source::{Clock, SystemClock};
pub(crate) use self::state::Circumstances;
pub use self::status::{ClockMode, ClockStatus, NodeClock};
