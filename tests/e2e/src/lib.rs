//! Shared support for the end-to-end tests: real clusters, clients that record a history, and a history checker.

pub mod report;
pub mod host_latency;
pub mod history;
pub mod workload;
pub mod scenario;
