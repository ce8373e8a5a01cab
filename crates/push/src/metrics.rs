//! The push metrics of a node. Those of each queue are the usual consumer metrics.

use std::time::Duration;

use dwell_metrics::RegistryExt as _;
use prometheus::{Histogram, IntCounterVec, Registry, exponential_buckets};

use crate::budget::Budget;
use crate::error::Failure;

#[derive(Debug, Clone)]
pub struct Metrics {
    attempts: IntCounterVec,
    duration: Histogram,
}

impl Metrics {
    pub fn register(registry: &Registry, budget: &Budget) -> prometheus::Result<Metrics> {
        let (connections, memory) = (budget.clone(), budget.clone());
        registry.gauge_fn(
            "dwell_push_connections",
            "Connections to push endpoints, including idle ones.",
            move || connections.connections() as f64,
        )?;
        registry.gauge_fn("dwell_push_memory_bytes", "Memory reserved for push messages.", move || {
            memory.used_bytes() as f64
        })?;
        Ok(Metrics {
            attempts: registry.counter_by(
                "dwell_push_attempts_total",
                "Completed push attempts, by outcome.",
                "outcome",
                &["delivered", "error_status", "timeout", "connection_failed", "not_allowed", "invalid_message"],
            )?,
            duration: registry.histogram(
                "dwell_push_duration_seconds",
                "Duration of completed push attempts.",
                exponential_buckets(0.001, 4.0, 10)?,
            )?,
        })
    }

    pub fn record(&self, result: &Result<(), Failure>, duration: Duration) {
        let outcome = match result {
            Ok(()) => "delivered",
            Err(Failure::Status { .. }) => "error_status",
            Err(Failure::Timeout(_)) => "timeout",
            Err(Failure::Connect(_) | Failure::Proxy(_) | Failure::Http(_)) => "connection_failed",
            Err(Failure::NotAllowed(_)) => "not_allowed",
            Err(Failure::InvalidMessage(_)) => "invalid_message",
            Err(Failure::Unreadable | Failure::Replaced | Failure::Held | Failure::Revoked) => return,
        };
        self.attempts.with_label_values(&[outcome]).inc();
        self.duration.observe(duration.as_secs_f64());
    }
}
