//! Shared support for the end-to-end tests: real clusters, clients that record a history, and a history checker.

pub mod certificates;
pub mod collector;
pub mod environment;
pub mod small_disk;
pub mod wall_clocks;
pub mod raw;
pub mod report;
pub mod host_latency;
pub mod history;
pub mod workload;
pub mod scenario;
