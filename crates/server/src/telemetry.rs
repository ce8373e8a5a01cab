//! Prometheus metrics and OpenTelemetry traces.

pub mod metrics;
pub mod process;
pub mod traces;
