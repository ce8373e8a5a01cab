//! Metrics for compaction debt and throttled publishes.

use std::collections::BTreeMap;

use dwell_consensus::types::GroupId;
use dwell_metrics::RegistryExt;
use dwell_storage::state::CompactionDebt;
use prometheus::{Counter, Gauge, IntGauge, Registry};

pub(super) struct ThrottleMetrics {
    level0_files: IntGauge,
    pending_bytes: IntGauge,
    stalled: IntGauge,
    pressure: Gauge,
    pub throttled_seconds: Counter,
}

impl ThrottleMetrics {
    pub fn register(registry: &Registry) -> Result<ThrottleMetrics, prometheus::Error> {
        Ok(ThrottleMetrics {
            level0_files: registry.gauge(
                "dwell_state_level0_files",
                "The highest number of level-0 files in any RocksDB column family on this node.",
            )?,
            pending_bytes: registry.gauge(
                "dwell_state_pending_compaction_bytes",
                "The highest estimate of bytes awaiting compaction in any RocksDB column family on this node.",
            )?,
            stalled: registry.gauge(
                "dwell_state_write_stalled",
                "1 while RocksDB delays or stops the writes of any namespace on this node.",
            )?,
            pressure: registry.add(Gauge::new(
                "dwell_state_compaction_pressure",
                "The highest compaction pressure of any namespace on this node, from 0 (publishes are not throttled) \
                 to 1 (strongest throttling).",
            )?)?,
            throttled_seconds: registry.add(Counter::new(
                "dwell_publish_throttled_seconds_total",
                "Time for which this node delayed publishes because of compaction debt, summed over calls and streams.",
            )?)?,
        })
    }

    pub fn set(&self, debts: &BTreeMap<GroupId, CompactionDebt>) {
        let worst = debts.values().fold(CompactionDebt::default(), |worst, debt| CompactionDebt {
            level0_files: worst.level0_files.max(debt.level0_files),
            pending_bytes: worst.pending_bytes.max(debt.pending_bytes),
            is_stalled: worst.is_stalled || debt.is_stalled,
        });
        self.level0_files.set(worst.level0_files as i64);
        self.pending_bytes.set(worst.pending_bytes as i64);
        self.stalled.set(i64::from(worst.is_stalled));
        self.pressure.set(f64::from(worst.pressure()) / 100.0);
    }
}
