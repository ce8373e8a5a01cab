//! Metrics for applied log entries and snapshots.

use dwell_metrics::RegistryExt;
use prometheus::{Histogram, IntCounter, IntGauge, Registry};

/// Metrics for a state machine.
#[derive(Clone)]
pub(super) struct StateMachineMetrics {
    pub apply_seconds: Histogram,
    pub apply_entries: Histogram,
    pub apply_file_reads: IntCounter,
    pub snapshot_seconds: Histogram,
    pub snapshot_bytes: IntGauge,
    pub unwritten_bytes: IntGauge,
}

impl StateMachineMetrics {
    pub fn register(registry: &Registry) -> Result<StateMachineMetrics, prometheus::Error> {
        Ok(StateMachineMetrics {
            apply_seconds: registry.histogram(
                "dwell_apply_seconds",
                "Time in seconds to apply one batch of committed log entries and write its changes, across all \
                 replicas on this node.",
                prometheus::exponential_buckets(0.000_05, 2.0, 16)?,
            )?,
            apply_entries: registry.histogram(
                "dwell_apply_entries",
                "Number of committed log entries applied together in one batch, across all replicas on this node.",
                prometheus::exponential_buckets(1.0, 2.0, 11)?,
            )?,
            apply_file_reads: registry.counter(
                "dwell_apply_file_reads_total",
                "Blocks read from table files while applying log entries, across all replicas on this node. Later \
                 entries wait for these reads. Blocks that were prefetched are not counted.",
            )?,
            snapshot_seconds: registry.histogram(
                "dwell_snapshot_seconds",
                "Time in seconds to create or install a snapshot, across all replicas on this node.",
                prometheus::exponential_buckets(0.005, 2.0, 16)?,
            )?,
            snapshot_bytes: registry.gauge(
                "dwell_snapshot_bytes",
                "Size in bytes of the files in the latest snapshot, summed over this node's replicas.",
            )?,
            unwritten_bytes: registry.gauge(
                "dwell_state_unwritten_bytes",
                "Bytes of committed rows buffered in memory until they are written to RocksDB, summed over this \
                 node's replicas. The buffer normally holds up to 16 MiB, or 1/16 of `state_memory_bytes` if that is \
                 less. If the disk cannot keep up, it can reach three times that size plus one batch.",
            )?,
        })
    }

    pub fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}
