//! Prometheus metrics, OpenTelemetry traces and the list of open connections.

pub mod connections;
pub mod metrics;
pub mod process;
pub mod traces;
