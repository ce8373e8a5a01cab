//! Jepsen-style tests that inject faults into a Dwell cluster and check the results that clients observe.
//!
//! - [`workload`] generates client operations from a seed, and records every request and response in a history, which
//!   [`dwell_checker`] verifies. Injected faults are recorded in the same history.
//! - [`scenarios`] run scripted sequences of faults and check the results.
//! - [`report`] renders the results as tables, plots and a timeline.
//! - [`growth`] detects unbounded growth in resource usage during long runs.

pub mod report;
pub mod workload;
pub mod scenarios;
pub mod harness;
pub mod growth;
