//! The handle through which spans are recorded.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::Registry;

use super::export::{ExportError, Exporter};
use super::leases::Leases;
use crate::config::Config;

/// A handle for recording the spans of traced messages. Cheap to clone. All methods are no-ops if no collector is
/// configured.
#[derive(Clone, Default)]
pub struct Traces(pub(super) Option<Arc<Tracer>>);

/// The tracing state, which exists only if a collector is configured.
pub(super) struct Tracer {
    pub exporter: Exporter,
    /// The leases of traced messages, used to look up a message's trace context when it is settled.
    pub leases: Mutex<Leases>,
}

impl Traces {
    /// Starts exporting to the configured collector, if there is one. Must be called within a tokio runtime.
    pub fn start(config: &Config, registry: &Registry) -> Result<Traces, ExportError> {
        let exporter = Exporter::start(config.otlp_endpoint(), config.node_id, registry)?;
        Ok(Traces(exporter.map(Traces::tracer)))
    }

    pub(super) fn tracer(exporter: Exporter) -> Arc<Tracer> {
        Arc::new(Tracer { exporter, leases: Mutex::default() })
    }

    /// Exports the queued spans, waiting for at most `timeout`. Spans recorded after this call are dropped.
    pub async fn flush(&self, timeout: Duration) {
        if let Some(tracer) = self.0.clone() {
            let _ = tokio::task::spawn_blocking(move || tracer.exporter.shut_down(timeout)).await;
        }
    }
}
