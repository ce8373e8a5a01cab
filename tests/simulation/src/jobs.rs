//! The jobs workload and its checkers: replace by ID, rate and concurrency limits, snooze, message history and
//! schedules that skip overlapping runs.
//!
//! During a fault, a client cannot tell when its lease ended. The checkers therefore apply the rules to each queue's
//! message history, and separately compare that history with the responses that clients received.

mod observations;
mod checkers;
mod worker;
mod workload;

pub use self::checkers::check;
pub use self::observations::Observations;
pub use self::workload::Jobs;
