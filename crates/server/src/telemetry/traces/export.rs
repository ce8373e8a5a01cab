//! Exports spans to an OpenTelemetry collector through the SDK's batch processor.
//!
//! The processor drops spans silently when its queue is full. This module guards the queue with a semaphore of the same
//! capacity, so that dropped spans can be counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_metrics::RegistryExt as _;
use dwell_transport::{Tcp, Tls, TlsError, TlsFiles, Transport};
use opentelemetry::KeyValue;
use opentelemetry::trace::SpanContext;
use opentelemetry_otlp::WithTonicConfig;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor as _};
use prometheus::{IntCounter, Registry};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::transport::Endpoint;

use super::span::Span;
use crate::config::parse_otlp_endpoint;

/// The maximum number of spans waiting to be exported. Each takes about 1 KiB. New spans are dropped while the queue is
/// full.
const QUEUE_SPANS_MAX: usize = 8192;
/// The maximum number of spans per export request.
const BATCH_MAX: usize = 512;
/// The longest time that a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The timeout for an export request, including retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The standard port for OTLP over gRPC.
const DEFAULT_PORT: u16 = 4317;

/// An error returned when the span exporter fails to start.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The configured endpoint is invalid.
    #[error("`otlp_endpoint` {0}")]
    Endpoint(String),
    /// The operating system's trusted CA certificates could not be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An OpenTelemetry environment variable is invalid.
    #[error("{0}")]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
    /// A metric was registered twice.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
}

/// Span counters, by export result.
#[derive(Debug)]
pub(super) struct SpanMetrics {
    exported: IntCounter,
    failed: IntCounter,
    dropped: IntCounter,
}

impl SpanMetrics {
    pub fn register(registry: &Registry) -> Result<SpanMetrics, prometheus::Error> {
        let help = "Trace spans created by this node, by outcome: `exported`, `failed` (not accepted by the \
                    collector) or `dropped` (the export queue was full).";
        let outcomes = registry.counter_vec("dwell_trace_spans_total", help, &["outcome"])?;
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(SpanMetrics { exported: of("exported"), failed: of("failed"), dropped: of("dropped") })
    }
}

/// A span exporter that queues spans without blocking.
pub(super) struct Exporter {
    processor: BatchSpanProcessor,
    /// The free slots in the processor's queue.
    slots: Arc<Semaphore>,
    dropped: IntCounter,
}

impl Exporter {
    /// Starts the exporter, which connects to the collector on the first export. Returns `None` if no endpoint is
    /// configured.
    pub fn start(endpoint: Option<&str>, node_id: u64, registry: &Registry) -> Result<Option<Exporter>, ExportError> {
        let metrics = SpanMetrics::register(registry)?;
        let Some(endpoint) = endpoint else { return Ok(None) };
        let mut exporter = otlp(endpoint)?;
        exporter.set_resource(&resource(node_id));
        tracing::info!(endpoint, "exporting message traces");
        Ok(Some(Exporter::new(exporter, metrics)))
    }

    pub fn new(exporter: impl SpanExporter + 'static, metrics: SpanMetrics) -> Exporter {
        let slots = Arc::new(Semaphore::new(QUEUE_SPANS_MAX));
        let dropped = metrics.dropped.clone();
        let sender = Sender { exporter, slots: slots.clone(), metrics, is_failing: AtomicBool::new(false) };
        let config = BatchConfigBuilder::default()
            .with_max_queue_size(QUEUE_SPANS_MAX)
            .with_max_export_batch_size(BATCH_MAX)
            .with_scheduled_delay(BATCH_DELAY);
        let processor = BatchSpanProcessor::new(OnRuntime(Handle::current(), Arc::new(sender)), config.build());
        Exporter { processor, slots, dropped }
    }

    /// Queues a span and returns its context. Returns `None` if the span is dropped because the queue is full.
    pub fn export(&self, span: Span) -> Option<SpanContext> {
        self.slots.try_acquire().inspect_err(|_| self.dropped.inc()).ok()?.forget();
        let data = span.into_data();
        let context = data.span_context.clone();
        self.processor.on_end(data);
        Some(context)
    }

    /// Exports the queued spans and shuts down, blocking for at most `timeout`. Spans recorded after this call are
    /// dropped.
    pub fn shut_down(&self, timeout: Duration) {
        self.slots.close();
        if let Err(error) = self.processor.shutdown_with_timeout(timeout) {
            tracing::warn!(%error, "failed to flush pending spans on shutdown");
        }
    }
}

/// An adapter that runs exports on the tokio runtime, because tokio timers are not available on the batch processor's
/// thread.
#[derive(Debug)]
struct OnRuntime<E>(Handle, Arc<Sender<E>>);

impl<E: SpanExporter + 'static> SpanExporter for OnRuntime<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.spawn(self.1.clone().send(batch)).await.map_err(|error| OTelSdkError::InternalFailure(error.to_string()))
    }
}

/// An exporter wrapper that applies a timeout to each batch and counts successes and failures. It logs each outage only
/// once.
#[derive(Debug)]
struct Sender<E> {
    exporter: E,
    slots: Arc<Semaphore>,
    metrics: SpanMetrics,
    is_failing: AtomicBool,
}

impl<E: SpanExporter> Sender<E> {
    async fn send(self: Arc<Self>, batch: Vec<SpanData>) {
        let spans = batch.len();
        self.slots.add_permits(spans);
        let result = tokio::time::timeout(EXPORT_TIMEOUT, self.exporter.export(batch)).await;
        let result = result.unwrap_or(Err(OTelSdkError::Timeout(EXPORT_TIMEOUT)));
        match (&result, self.is_failing.swap(result.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => tracing::warn!(%error, "failed to export spans to the collector"),
            (Ok(()), true) => tracing::info!("resumed exporting spans to the collector"),
            _ => {}
        }
        let counter = if result.is_ok() { &self.metrics.exported } else { &self.metrics.failed };
        counter.inc_by(spans as u64);
    }
}

/// Creates an exporter for OTLP over gRPC. The exporter connects through [`dwell_transport`], as the rest of the node
/// does.
fn otlp(endpoint: &str) -> Result<opentelemetry_otlp::SpanExporter, ExportError> {
    let uri = parse_otlp_endpoint(endpoint).map_err(ExportError::Endpoint)?;
    let host = uri.host().unwrap_or_default();
    let authority = format!("{host}:{}", uri.port_u16().unwrap_or(DEFAULT_PORT));
    let transport: Arc<dyn Transport> = match uri.scheme_str() {
        Some("https") => Arc::new(Tls::open(TlsFiles::default())?),
        _ => Arc::new(Tcp::default()),
    };
    let dialled = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|error| ExportError::Endpoint(format!("is `{endpoint}`: {error}")))?;
    let channel = dwell_transport::connect_lazily(&dialled.origin(uri).connect_timeout(CONNECT_TIMEOUT), &transport);
    Ok(opentelemetry_otlp::SpanExporter::builder().with_tonic().with_channel(channel).build()?)
}

/// Returns the OpenTelemetry resource that identifies this node in traces. Its attributes can be overridden with the
/// standard OpenTelemetry environment variables.
fn resource(node_id: u64) -> Resource {
    let attributes = [
        KeyValue::new("service.name", "dwell"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", node_id.to_string()),
    ];
    let resource = Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(attributes)
        .with_detector(Box::new(EnvResourceDetector::new()));
    match std::env::var("OTEL_SERVICE_NAME") {
        Ok(name) if !name.is_empty() => resource.with_service_name(name).build(),
        _ => resource.build(),
    }
}
