//! Example programs for Dwell's Rust client, one per module. Each runs against any cluster, finishes within seconds,
//! and checks its own results.

pub mod autoscaler;
pub mod moved_reminder;
pub mod nightly_job;
pub mod order_timeout;
pub mod retry_ladder;
pub mod traced_reminder;
