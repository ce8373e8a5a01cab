//! The metrics of the HTTP API.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use dwell_metrics::RegistryExt as _;
use prometheus::{Histogram, IntCounterVec, Registry, exponential_buckets};

#[derive(Clone)]
pub struct Metrics {
    requests: IntCounterVec,
    duration: Histogram,
}

impl Metrics {
    pub fn register(registry: &Registry) -> prometheus::Result<Metrics> {
        let help = "Requests to the HTTP API and the web console, by status code.";
        let requests = registry.counter_by("dwell_api_requests_total", help, "status", &["200", "500", "503"])?;
        let help = "Time from the headers of an HTTP API request to those of its response, including long polling.";
        let buckets = exponential_buckets(0.001, 4.0, 9)?;
        Ok(Metrics { requests, duration: registry.histogram("dwell_api_request_duration_seconds", help, buckets)? })
    }
}

/// Middleware that counts and times requests.
pub async fn record(State(metrics): State<Metrics>, request: Request, next: Next) -> Response {
    let _timer = metrics.duration.start_timer();
    let response = next.run(request).await;
    metrics.requests.with_label_values(&[response.status().as_str()]).inc();
    response
}
