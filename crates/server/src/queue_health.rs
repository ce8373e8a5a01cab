//! Samples the statistics of queues, and assesses their health.

mod series;
mod assessment;
mod monitor;
#[cfg(test)]
mod tests;

pub use assessment::Assessment;
pub use monitor::{Alarm, PushProblem, QueueMonitor};
