//! The node's metrics, in Prometheus' naming.

mod namespaces;
mod queue_times;
mod queues;
mod scrape;
mod totals;

use dwell_machine::{COMMAND_FORMAT, FiringOutcome};
use dwell_proto::v1;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, exponential_buckets,
};
use tonic::Code;

pub use self::queue_times::QueueTimes;
pub use self::scrape::{Replica, Scraper};

use crate::namespace::Quota;

/// Queues shown one by one, of all namespaces together; more would make a scrape too large.
const QUEUES_MAX: usize = 1000;

/// Tells which version runs here, by the labels of a metric that is always 1, as is usual.
pub fn register_build(registry: &Registry) -> Result<(), prometheus::Error> {
    let build = IntGaugeVec::new(
        Opts::new("dwell_build_info", "Always 1: the version, and the newest format of commands that it understands."),
        &["version", "command_format"],
    )?;
    build.with_label_values(&[env!("CARGO_PKG_VERSION"), &COMMAND_FORMAT.to_string()]).set(1);
    registry.register(Box::new(build))
}

/// What the hub counts.
pub struct HubMetrics {
    /// Streams of consumers on this node.
    pub streams: IntGauge,
    /// Consumers that are attached by them.
    pub consumers: IntGauge,
    /// From due to applied, on the leader.
    pub release_lateness: Histogram,
    /// The same of each queue, and how long messages wait.
    pub queue_times: QueueTimes,
    /// What became of the due times of schedules, on the leader.
    firings: IntCounterVec,
}

impl HubMetrics {
    /// Counts a firing.
    pub fn fired(&self, outcome: FiringOutcome) {
        self.firings.with_label_values(&[outcome.name()]).inc();
    }

    /// Registers them.
    pub fn register(registry: &Registry) -> Result<HubMetrics, prometheus::Error> {
        let streams = IntGauge::new("dwell_consumer_streams", "Streams of consumers served by this node.")?;
        let consumers = IntGauge::new("dwell_stream_consumers", "Consumers attached by these streams.")?;
        let release_lateness = Histogram::with_opts(
            HistogramOpts::new(
                "dwell_release_lateness_seconds",
                "From a scheduled message's due time to its release, in machine time.",
            )
            .buckets(exponential_buckets(0.0005, 2.0, 18)?),
        )?;
        registry.register(Box::new(streams.clone()))?;
        registry.register(Box::new(consumers.clone()))?;
        let firings = IntCounterVec::new(
            Opts::new("dwell_schedule_firings_total", "Due times of schedules while this node led, by outcome."),
            &["outcome"],
        )?;
        for outcome in FiringOutcome::ALL {
            // So that the first of them is seen to be one more.
            firings.with_label_values(&[outcome.name()]);
        }
        registry.register(Box::new(release_lateness.clone()))?;
        registry.register(Box::new(firings.clone()))?;
        Ok(HubMetrics { streams, consumers, release_lateness, queue_times: QueueTimes::default(), firings })
    }
}

/// What became of the messages that were published through this node while it led.
#[derive(Clone)]
pub struct PublishMetrics {
    stored: IntCounter,
    duplicate: IntCounter,
    unroutable: IntCounter,
    rejected: IntCounter,
    over_quota: IntCounterVec,
}

impl PublishMetrics {
    /// Registers them.
    pub fn register(registry: &Registry) -> Result<PublishMetrics, prometheus::Error> {
        let outcomes = IntCounterVec::new(
            Opts::new("dwell_publish_messages_total", "Published messages that this node answered, by outcome."),
            &["outcome"],
        )?;
        registry.register(Box::new(outcomes.clone()))?;
        let over_quota = IntCounterVec::new(
            Opts::new(
                "dwell_quota_refusals_total",
                "Requests that were refused because their namespace was at a quota.",
            ),
            &["quota"],
        )?;
        registry.register(Box::new(over_quota.clone()))?;
        for quota in Quota::ALL {
            // So that the first of them is seen to be one more.
            over_quota.with_label_values(&[quota.name()]);
        }
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(PublishMetrics {
            over_quota,
            stored: of("stored"),
            duplicate: of("duplicate"),
            unroutable: of("unroutable"),
            rejected: of("rejected"),
        })
    }

    /// Counts a request that is refused for a quota.
    pub fn count_refusal(&self, quota: Quota) {
        self.over_quota.with_label_values(&[quota.name()]).inc();
    }

    /// Counts one message.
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

/// What scalers ask this node.
#[derive(Clone)]
pub struct ScalerMetrics {
    answered: IntCounter,
    refused: IntCounter,
    failed: IntCounter,
    /// Streams that scalers watch queues by.
    pub streams: IntGauge,
}

impl ScalerMetrics {
    /// Registers them.
    pub fn register(registry: &Registry) -> Result<ScalerMetrics, prometheus::Error> {
        let outcomes = IntCounterVec::new(
            Opts::new("dwell_scaler_requests_total", "Requests of scalers that this node answered, by outcome."),
            &["outcome"],
        )?;
        let streams = IntGauge::new("dwell_scaler_streams", "Streams of scalers served by this node.")?;
        registry.register(Box::new(outcomes.clone()))?;
        registry.register(Box::new(streams.clone()))?;
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(ScalerMetrics { answered: of("answered"), refused: of("refused"), failed: of("failed"), streams })
    }

    /// Counts one answer.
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
