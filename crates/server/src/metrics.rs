//! The node's metrics, in Prometheus' naming.

mod queue_times;

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_machine::{COMMAND_FORMAT, FiringOutcome, QueueView, ZoneSource, ZonesView};
use dwell_proto::v1;
use prometheus::{
    Encoder, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder, exponential_buckets,
};
use rustc_hash::FxHashMap;
use tonic::Code;

pub use queue_times::QueueTimes;

/// Queues shown one by one; more would make a scrape too large.
const QUEUES_MAX: usize = 1000;
/// How long a scrape waits for the machine.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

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
}

impl PublishMetrics {
    /// Registers them.
    pub fn register(registry: &Registry) -> Result<PublishMetrics, prometheus::Error> {
        let outcomes = IntCounterVec::new(
            Opts::new("dwell_publish_messages_total", "Published messages that this node answered, by outcome."),
            &["outcome"],
        )?;
        registry.register(Box::new(outcomes.clone()))?;
        let of = |outcome| outcomes.with_label_values(&[outcome]);
        Ok(PublishMetrics {
            stored: of("stored"),
            duplicate: of("duplicate"),
            unroutable: of("unroutable"),
            rejected: of("rejected"),
        })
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

/// Renders everything for one scrape: what is registered, and what is read from Raft and the machine now.
pub async fn render(
    group: &Group,
    registry: &Registry,
    queue_times: &QueueTimes,
) -> Result<Vec<u8>, prometheus::Error> {
    let scrape = Registry::new();
    record_raft(group, &scrape)?;
    let mut text = Vec::new();
    let encoder = TextEncoder::new();
    // A machine that does not answer must not hide the other metrics, which tell why.
    if let Ok(Ok(state)) = tokio::time::timeout(SCRAPE_TIMEOUT, State::read(group, queue_times.queues())).await {
        record_queues(&state.queues, &scrape)?;
        record_ages(&state.ready_since, group.clock.now_ms(), &scrape)?;
        record_zones(&state.zones, &scrape)?;
        record_waiting_work(&state, &scrape)?;
        encoder.encode(&queue_times.collect(&state.names), &mut text)?;
    }
    encoder.encode(&registry.gather(), &mut text)?;
    encoder.encode(&scrape.gather(), &mut text)?;
    Ok(text)
}

/// What a scrape reads from the machine.
struct State {
    queues: Vec<QueueView>,
    /// Of the same queues, by name.
    ready_since: Vec<(String, u64)>,
    /// Of queues that are asked for by their ids.
    names: FxHashMap<u64, String>,
    zones: ZonesView,
    schedules_in_line: usize,
    queues_behind: usize,
}

impl State {
    async fn read(group: &Group, named: Vec<u64>) -> Result<State, ReadError> {
        let ready_since = group.ready_since(QUEUES_MAX).await?;
        let read = group.read(Consistency::Stale, move |machine| State {
            queues: machine.queues("", None, QUEUES_MAX),
            ready_since,
            names: named.into_iter().filter_map(|id| Some((id, machine.queue_name(id)?.to_owned()))).collect(),
            zones: machine.zones_view(),
            schedules_in_line: machine.schedules_in_line(),
            queues_behind: machine.queues_behind(),
        });
        read.await
    }
}

fn record_raft(group: &Group, scrape: &Registry) -> Result<(), prometheus::Error> {
    let status = group.status();
    let gauges = [
        ("dwell_raft_term", "The current Raft term.", status.term),
        ("dwell_raft_leader_id", "The leader's node id; 0 while there is none.", status.leader_id.unwrap_or(0)),
        ("dwell_raft_is_leader", "1 if this node leads.", u64::from(status.leader_id == Some(group.node_id))),
        ("dwell_raft_last_log_index", "Index of the last log entry.", status.last_log_index),
        ("dwell_raft_committed_index", "Index up to which the log is committed.", status.committed_index),
        ("dwell_raft_applied_index", "Index up to which the log is applied.", status.applied_index),
        ("dwell_raft_snapshot_index", "Index of the last snapshot.", status.snapshot_index),
        ("dwell_raft_purged_index", "Index up to which the log is purged.", status.purged_index),
    ];
    record_gauges(&gauges, scrape)
}

/// Tells of what the machine does little by little, so that others come in between.
fn record_waiting_work(state: &State, scrape: &Registry) -> Result<(), prometheus::Error> {
    let gauges = [
        ("dwell_schedules_in_line", "Schedules that are due and wait for their turn.", state.schedules_in_line as u64),
        ("dwell_queues_behind", "Queues whose consumers have credit for what is ready.", state.queues_behind as u64),
    ];
    record_gauges(&gauges, scrape)
}

/// Each with its name, its help and its value.
fn record_gauges(gauges: &[(&str, &str, u64)], scrape: &Registry) -> Result<(), prometheus::Error> {
    for &(name, help, value) in gauges {
        let gauge = IntGauge::new(name, help)?;
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        scrape.register(Box::new(gauge))?;
    }
    Ok(())
}

/// Tells by which time zones schedules are due.
fn record_zones(zones: &ZonesView, scrape: &Registry) -> Result<(), prometheus::Error> {
    let help = "Always 1: the edition of the time-zone database that is in force, and where it came from.";
    let edition = IntGaugeVec::new(Opts::new("dwell_time_zone_edition_info", help), &["edition", "source"])?;
    let source = match zones.source {
        None => "original",
        Some(ZoneSource::Build) => "build",
        Some(ZoneSource::Loaded) => "loaded",
    };
    edition.with_label_values(&[zones.edition.as_str(), source]).set(1);
    scrape.register(Box::new(edition))
}

/// Tells how long the message has been ready in each queue that is ready for longest.
fn record_ages(ready_since: &[(String, u64)], now_ms: u64, scrape: &Registry) -> Result<(), prometheus::Error> {
    let help = "For how long the message has been ready that is ready for longest; 0: none is.";
    let ages = GaugeVec::new(Opts::new("dwell_queue_oldest_ready_seconds", help), &["queue"])?;
    for (queue, since_ms) in ready_since {
        let age_ms = if *since_ms == 0 { 0 } else { now_ms.saturating_sub(*since_ms) };
        ages.with_label_values(&[queue]).set(age_ms as f64 / 1000.0);
    }
    scrape.register(Box::new(ages))
}

type ReadQueue = fn(&QueueView) -> u64;

/// Replicated: they go on over a failover, and are the same on every node.
const TOTALS: [(&str, &str, ReadQueue); 17] = [
    ("dwell_queue_published_total", "Messages stored in a queue.", |queue| queue.totals.published),
    ("dwell_queue_delivered_total", "Leases granted.", |queue| queue.totals.delivered),
    ("dwell_queue_acknowledged_total", "Leases acknowledged.", |queue| queue.totals.acknowledged),
    ("dwell_queue_returned_total", "Leases that ended otherwise.", |queue| queue.totals.returned),
    ("dwell_queue_expired_total", "Messages whose time was over.", |queue| queue.totals.expired),
    ("dwell_queue_exhausted_total", "Messages that came back too often.", |queue| queue.totals.exhausted),
    ("dwell_queue_rejected_total", "Messages that a consumer rejected.", |queue| queue.totals.rejected),
    ("dwell_queue_overflowed_total", "Messages that had to make room.", |queue| queue.totals.overflowed),
    ("dwell_queue_recalled_total", "Messages that were recalled.", |queue| queue.totals.recalled),
    ("dwell_queue_dead_lettered_total", "Messages that went on as dead letters.", |queue| queue.totals.dead_lettered),
    ("dwell_queue_refused_total", "Publishes refused by a full queue.", |queue| queue.totals.refused),
    ("dwell_queue_deduplicated_total", "Publishes with a known dedupe id.", |queue| queue.totals.deduplicated),
    ("dwell_queue_dead_letters_lost_total", "Dead letters that found no queue.", |queue| {
        queue.totals.dead_letters_lost
    }),
    ("dwell_queue_given_back_total", "Leases given back in order.", |queue| queue.totals.given_back),
    ("dwell_queue_redriven_total", "Messages redriven to other queues.", |queue| queue.totals.redriven),
    (
        "dwell_queue_passed_on_total",
        "Messages that an exchange routed from its holding queue when they were due.",
        |queue| queue.totals.passed_on,
    ),
    (
        "dwell_queue_unroutable_total",
        "Messages of a holding queue for which its exchange found no queue when they were due.",
        |queue| queue.totals.unroutable,
    ),
];

fn record_queues(queues: &[QueueView], scrape: &Registry) -> Result<(), prometheus::Error> {
    let by_state =
        GaugeVec::new(Opts::new("dwell_queue_messages", "Messages of a queue, by state."), &["queue", "state"])?;
    scrape.register(Box::new(by_state.clone()))?;
    let states: [(&str, ReadQueue); 3] = [
        ("scheduled", |queue| queue.counts.scheduled),
        ("ready", |queue| queue.counts.ready),
        ("leased", |queue| queue.counts.leased),
    ];
    for queue in queues {
        for (state, read) in states {
            by_state.with_label_values(&[&queue.name, state]).set(read(queue) as f64);
        }
    }
    let gauges: [(&str, &str, ReadQueue); 2] = [
        ("dwell_queue_bytes", "Body bytes of a queue's messages.", |queue| queue.counts.bytes),
        ("dwell_queue_consumers", "Consumers of a queue.", |queue| queue.consumers),
    ];
    for (name, help, read) in TOTALS {
        let counter = IntCounterVec::new(Opts::new(name, help), &["queue"])?;
        for queue in queues {
            counter.with_label_values(&[&queue.name]).inc_by(read(queue));
        }
        scrape.register(Box::new(counter))?;
    }
    for (name, help, read) in gauges {
        let gauge = GaugeVec::new(Opts::new(name, help), &["queue"])?;
        for queue in queues {
            gauge.with_label_values(&[&queue.name]).set(read(queue) as f64);
        }
        scrape.register(Box::new(gauge))?;
    }
    Ok(())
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
