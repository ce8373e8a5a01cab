//! The node's Prometheus metrics.

mod namespaces;
mod queue_latency;
mod queues;
mod scrape;
mod totals;

use dwell_machine::FiringOutcome;
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1;
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge, Registry, exponential_buckets};
use tonic::Code;

pub use self::queue_latency::QueueLatency;
pub use self::scrape::{Replica, Scraper};

use crate::namespaces::namespace::Quota;

/// Registers `dwell_build_info`, a constant gauge whose labels identify the running version.
pub fn register_build(registry: &Registry, newest_format: u32) -> prometheus::Result<()> {
    let help = "Always 1. The labels give the Dwell version and the newest command format that it supports.";
    let build = registry.gauge_vec("dwell_build_info", help, &["version", "command_format"])?;
    build.with_label_values(&[env!("CARGO_PKG_VERSION"), &newest_format.to_string()]).set(1);
    Ok(())
}

/// The metrics that the dispatcher records.
pub struct DispatcherMetrics {
    /// The number of consume streams on this node.
    pub streams: IntGauge,
    /// The delay between a message's due time and the moment at which the leader makes it ready for delivery.
    pub release_lateness: Histogram,
    /// Per-queue histograms of how late messages become ready and how long they then wait for a consumer.
    pub queue_latency: QueueLatency,
    /// The number of times that schedules have fired while this node was the leader, by outcome.
    firings: IntCounterVec,
}

impl DispatcherMetrics {
    /// Records that a schedule fired with the given outcome.
    pub fn fired(&self, outcome: FiringOutcome) {
        self.firings.with_label_values(&[outcome.name()]).inc();
    }

    /// Registers the dispatcher metrics.
    pub fn register(registry: &Registry) -> Result<DispatcherMetrics, prometheus::Error> {
        let help = "Open consume streams on this node. Forwarded streams are counted on the leader.";
        let streams = registry.gauge("dwell_consumer_streams", help)?;
        let help = "Time from a scheduled message's due time to its release, across all queues. Measured in cluster \
                    time on the leader.";
        let release_lateness =
            registry.histogram("dwell_release_lateness_seconds", help, exponential_buckets(0.0005, 2.0, 18)?)?;
        let help = "Schedule firings, including retries and manual triggers, while this node was the leader, by \
                    outcome: `stored`, `duplicate` (deduplicated by every queue), `unroutable`, `rejected`, \
                    `skipped` (missed) or `overlapped` (skipped because the previous run was unfinished).";
        let firings = registry.counter_by(
            "dwell_schedule_firings_total",
            help,
            "outcome",
            &FiringOutcome::ALL.map(FiringOutcome::name),
        )?;
        Ok(DispatcherMetrics { streams, release_lateness, queue_latency: QueueLatency::default(), firings })
    }
}

/// Counters for the outcomes of publishes that this node handled as the leader.
#[derive(Clone)]
pub struct PublishMetrics {
    stored: IntCounter,
    duplicate: IntCounter,
    unroutable: IntCounter,
    rejected: IntCounter,
    over_quota: IntCounterVec,
}

impl PublishMetrics {
    /// Registers the publish metrics.
    pub fn register(registry: &Registry) -> Result<PublishMetrics, prometheus::Error> {
        let help = "Published messages that this node handled as the leader, by outcome: `stored`, `duplicate`, \
                    `unroutable` or `rejected`.";
        let outcomes = registry.counter_vec("dwell_publish_messages_total", help, &["outcome"])?;
        let help = "Requests that this node rejected because their namespace had reached a quota: `queues`, \
                    `messages` or `bytes`.";
        let over_quota =
            registry.counter_by("dwell_quota_refusals_total", help, "quota", &Quota::ALL.map(Quota::name))?;
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(PublishMetrics {
            over_quota,
            stored: of("stored"),
            duplicate: of("duplicate"),
            unroutable: of("unroutable"),
            rejected: of("rejected"),
        })
    }

    /// Counts a request that was rejected because of a quota.
    pub fn count_refusal(&self, quota: Quota) {
        self.over_quota.with_label_values(&[quota.name()]).inc();
    }

    /// Counts the outcome of one published message.
    pub fn count(&self, result: &v1::PublishResult) {
        match result.outcome() {
            v1::PublishOutcome::Unroutable => self.unroutable.inc(),
            v1::PublishOutcome::Rejected => self.rejected.inc(),
            v1::PublishOutcome::Duplicate => self.duplicate.inc(),
            v1::PublishOutcome::Stored | v1::PublishOutcome::Unspecified if result.duplicate => self.duplicate.inc(),
            v1::PublishOutcome::Stored | v1::PublishOutcome::Unspecified => self.stored.inc(),
        }
    }
}

/// Metrics for the KEDA scaler.
#[derive(Clone)]
pub struct ScalerMetrics {
    answered: IntCounter,
    refused: IntCounter,
    failed: IntCounter,
    /// The number of open KEDA streams that are monitoring queue activity.
    pub streams: IntGauge,
}

impl ScalerMetrics {
    /// Registers the scaler metrics.
    pub fn register(registry: &Registry) -> Result<ScalerMetrics, prometheus::Error> {
        let help = "KEDA scaler requests on this node, by outcome: `answered`, `refused` (for example, invalid \
                    metadata or an unknown queue) or `failed` (unavailable or an internal error).";
        let outcomes = registry.counter_vec("dwell_scaler_requests_total", help, &["outcome"])?;
        let streams = registry.gauge("dwell_scaler_streams", "Open KEDA scaler streams on this node.")?;
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(ScalerMetrics { answered: of("answered"), refused: of("refused"), failed: of("failed"), streams })
    }

    /// Increments the response counter for the given status code.
    pub fn count(&self, code: Code) {
        match code {
            Code::Ok => self.answered.inc(),
            Code::Unavailable | Code::Internal => self.failed.inc(),
            _ => self.refused.inc(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_messages_are_counted_by_outcome() {
        let metrics = PublishMetrics::register(&Registry::new()).unwrap();
        let result = |outcome: v1::PublishOutcome, duplicate| v1::PublishResult {
            outcome: outcome.into(),
            duplicate,
            ..Default::default()
        };
        metrics.count(&result(v1::PublishOutcome::Stored, false));
        metrics.count(&result(v1::PublishOutcome::Stored, true));
        metrics.count(&result(v1::PublishOutcome::Unroutable, false));
        metrics.count(&result(v1::PublishOutcome::Rejected, false));
        metrics.count(&result(v1::PublishOutcome::Rejected, false));
        let counted =
            [&metrics.stored, &metrics.duplicate, &metrics.unroutable, &metrics.rejected].map(IntCounter::get);
        assert_eq!(counted, [1, 1, 1, 2]);
    }
}
