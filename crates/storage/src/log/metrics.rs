//! Raft log metrics.

use dwell_metrics::RegistryExt;
use prometheus::{Histogram, IntGauge, Registry, exponential_buckets};

/// The Raft log metrics, shared by all groups on a node.
#[derive(Debug, Clone)]
pub(super) struct LogMetrics {
    pub fsync_seconds: Histogram,
    pub batch_entries: Histogram,
    pub batch_bytes: Histogram,
    pub write_queue: IntGauge,
}

impl LogMetrics {
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            // Buckets range from 50 microseconds to 1.6 seconds.
            fsync_seconds: registry.histogram(
                "dwell_log_fsync_seconds",
                "Time to write one batch to the Raft log and fsync it, in seconds. All namespaces on a node share \
                 the log.",
                exponential_buckets(0.000_05, 2.0, 16)?,
            )?,
            // Buckets range from 1 to 65,536 entries.
            batch_entries: registry.histogram(
                "dwell_log_batch_entries",
                "Number of entries written to the Raft log per batch (one fsync), across all namespaces on this node.",
                exponential_buckets(1.0, 2.0, 17)?,
            )?,
            // Buckets range from 256 B to 64 MiB.
            batch_bytes: registry.histogram(
                "dwell_log_batch_bytes",
                "Bytes written to the Raft log per batch (one fsync), across all namespaces on this node.",
                exponential_buckets(256.0, 4.0, 10)?,
            )?,
            write_queue: registry.gauge(
                "dwell_log_write_queue",
                "Number of requests waiting to be written to this node's Raft log. Up to about five is normal on an \
                 idle node, because non-urgent writes are briefly deferred so that they can share an fsync.",
            )?,
        })
    }
}
