//! The relay's Prometheus metrics and health check.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use dwell_metrics::RegistryExt as _;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Registry, TextEncoder};
use tokio::net::TcpListener;

use crate::health::Health;

/// The metrics and the health of one relay.
#[derive(Clone)]
pub struct Metrics {
    registry: Registry,
    pub(crate) active: IntGauge,
    pub(crate) lag_seconds: IntGauge,
    pub(crate) rows: IntCounterVec,
    pub(crate) errors: IntCounter,
    pub(crate) health: Arc<Mutex<Health>>,
}

impl Metrics {
    /// Creates the metrics in a registry of their own.
    pub fn new() -> prometheus::Result<Metrics> {
        let registry = Registry::new();
        Ok(Metrics {
            active: registry
                .gauge("dwell_outbox_active", "1 while this relay works, 0 while it stands by or reconnects.")?,
            lag_seconds: registry.gauge("dwell_outbox_lag_seconds", "Age of the oldest row in the outbox.")?,
            rows: registry.counter_by(
                "dwell_outbox_rows_total",
                "Rows that have left the outbox.",
                "outcome",
                &["applied", "missed", "failed"],
            )?,
            errors: registry.counter("dwell_outbox_errors_total", "Errors after which the relay reconnected.")?,
            health: Arc::default(),
            registry,
        })
    }

    /// Serves `/metrics` and `/healthz` until the future is dropped. The latter answers 503 with one line per problem.
    pub async fn serve(&self, listener: TcpListener) -> std::io::Result<()> {
        let registry = self.registry.clone();
        let scrape = move || {
            let text = TextEncoder::new().encode_to_string(&registry.gather());
            std::future::ready(text.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR))
        };
        let health = self.health.clone();
        let check = move || {
            let problems = health.lock().problems(Instant::now());
            std::future::ready(if problems.is_empty() {
                (StatusCode::OK, "ok\n".to_owned())
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n")
            })
        };
        let router = Router::new().route("/metrics", get(scrape)).route("/healthz", get(check));
        axum::serve(listener, router).await
    }
}
