//! Jepsen-style tests that inject faults into a Dwell cluster and check the results that clients observe.
//!
//! - [`workload`] generates client operations from a seed, and records every request and response in a
//!   [`history::Recorder`]. Injected faults are recorded in the same history.
//! - [`checkers`] verify a [`history::History`] against the guarantees in `docs/reference/semantics.md`. They treat the
//!   cluster as a black box, and assume that a call with an unknown outcome may or may not have taken effect.
//! - [`scenarios`] run scripted sequences of faults and check the results.
//! - [`report`] renders the results as tables, plots and a timeline.
//! - [`growth`] detects unbounded growth in resource usage during long runs.

pub mod history;
pub mod facts;
pub mod checkers;
pub mod report;
pub mod workload;
pub mod scenarios;
pub mod harness;
pub mod growth;
