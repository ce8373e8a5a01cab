//! Samples the statistics of queues, and assesses their health.

mod series;
mod assessment;
mod monitor;

pub use assessment::Assessment;
pub use monitor::{PushProblem, QueueMonitor};
