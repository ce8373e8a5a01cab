//! The push metrics of a node. Those of each queue are the usual consumer metrics.

use dwell_metrics::RegistryExt as _;
use prometheus::{IntCounterVec, Registry};

use crate::budget::Budget;
use crate::error::Failure;

#[derive(Debug, Clone)]
pub struct Metrics {
    attempts: IntCounterVec,
}

impl Metrics {
    pub fn register(registry: &Registry, budget: &Budget) -> prometheus::Result<Metrics> {
        let budget = budget.clone();
        registry.gauge_fn(
            "dwell_push_connections",
            "Connections to push endpoints, including idle ones.",
            move || budget.connections() as f64,
        )?;
        Ok(Metrics {
            attempts: registry.counter_by(
                "dwell_push_attempts_total",
                "Completed push attempts, by outcome.",
                "outcome",
                &["delivered", "error_status", "timeout", "connection_failed", "not_allowed", "invalid_message"],
            )?,
        })
    }

    pub fn record(&self, result: &Result<(), Failure>) {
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
    }
}
