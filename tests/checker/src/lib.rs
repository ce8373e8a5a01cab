//! The history checker that the end-to-end tests, the simulation and the fault harness share.
//!
//! - [`history`] holds every request, response and injected fault of a run.
//! - [`checkers`] verify a history against the guarantees in `docs/reference/semantics.md`. They treat the cluster as a
//!   black box, and assume that a call with an unknown outcome may or may not have taken effect.
//! - [`actor`] sends requests with the Rust client and records them.
//! - [`load`] runs a steady load on one queue and checks its history.

pub mod history;
pub mod facts;
pub mod checkers;
pub mod actor;
pub mod load;
