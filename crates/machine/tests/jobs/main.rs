//! Tests the job queue features: replacement by ID, delivery limits, on-demand delivery, revocation and history.

#![allow(clippy::unwrap_used, reason = "tests and their helpers report failures by panicking")]

mod debounce;
mod demand;
mod fixture;
mod groups;
mod history;
mod queue_limits;
mod replace;
mod revocation;
mod versions;
