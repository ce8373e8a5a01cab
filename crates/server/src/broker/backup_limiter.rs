//! Limits the number of concurrent backups on a node, and records backup metrics.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, Opts, Registry};
use tokio::sync::Semaphore;

/// The maximum number of concurrent backups per node. Backups are expensive, because each one reads all of a replica's
/// files.
pub const BACKUPS_MAX: usize = 2;

/// The concurrency limit and metrics for backups, shared by all namespaces on a node.
#[derive(Clone)]
pub struct BackupLimiter {
    pub(super) metrics: BackupMetrics,
    pub(super) running: Arc<Semaphore>,
}

impl BackupLimiter {
    /// Creates the limiter and registers its metrics.
    pub fn new(registry: &Registry) -> Result<BackupLimiter, prometheus::Error> {
        Ok(BackupLimiter {
            metrics: BackupMetrics::register(registry)?,
            running: Arc::new(Semaphore::new(BACKUPS_MAX)),
        })
    }
}

/// Metrics for the backups streamed from this node.
#[derive(Clone)]
pub(super) struct BackupMetrics {
    /// The total amount of row data sent, in bytes.
    pub bytes: IntCounter,
    outcomes: IntCounterVec,
    last_timestamp: GaugeVec,
    last_duration: Gauge,
}

const COMPLETED: &str = "completed";
const FAILED: &str = "failed";

impl BackupMetrics {
    pub fn register(registry: &Registry) -> Result<BackupMetrics, prometheus::Error> {
        let bytes = IntCounter::new("dwell_backup_bytes_total", "Bytes of backup data sent by this node.")?;
        let outcomes = IntCounterVec::new(
            Opts::new(
                "dwell_backups_total",
                "Backups requested from this node, by outcome: `completed` (sent in full) or `failed`.",
            ),
            &["outcome"],
        )?;
        let last_timestamp = GaugeVec::new(
            Opts::new(
                "dwell_backup_last_timestamp_seconds",
                "Unix time at which this node's most recent backup ended, by outcome: `completed` or `failed`. 0 if \
                 there has been none since the node started.",
            ),
            &["outcome"],
        )?;
        let last_duration = Gauge::new(
            "dwell_backup_last_duration_seconds",
            "Duration of the last completed backup, including waiting for the client.",
        )?;
        registry.register(Box::new(bytes.clone()))?;
        registry.register(Box::new(outcomes.clone()))?;
        registry.register(Box::new(last_timestamp.clone()))?;
        registry.register(Box::new(last_duration.clone()))?;
        for outcome in [COMPLETED, FAILED] {
            outcomes.with_label_values(&[outcome]);
            last_timestamp.with_label_values(&[outcome]);
        }
        Ok(BackupMetrics { bytes, outcomes, last_timestamp, last_duration })
    }

    /// Records a backup that was sent in full.
    pub fn completed(&self, now_ms: u64, duration: Duration) {
        self.note(COMPLETED, now_ms);
        self.last_duration.set(duration.as_secs_f64());
    }

    /// Records a failed backup.
    pub fn failed(&self, now_ms: u64) {
        self.note(FAILED, now_ms);
    }

    fn note(&self, outcome: &str, now_ms: u64) {
        self.outcomes.with_label_values(&[outcome]).inc();
        self.last_timestamp.with_label_values(&[outcome]).set(now_ms as f64 / 1000.0);
    }
}
