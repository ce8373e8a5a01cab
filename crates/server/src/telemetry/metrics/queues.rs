//! Per-queue metrics.

use dwell_machine::QueueView;
use dwell_metrics::RegistryExt as _;
use dwell_proto::enums::ApiEnum as _;
use dwell_proto::v1::{QueueStatus, WaitCause};
use prometheus::{GaugeVec, Opts, Registry};
use rustc_hash::FxHashSet;

use crate::queue_health::{Alarm, Assessment};

/// The maximum number of queues that get their own time series, across all namespaces. This limits the size of a
/// Prometheus scrape.
pub const QUEUES_MAX: usize = 1000;
const LABELS: [&str; 2] = ["namespace", "queue"];

/// The subset of a namespace's queues whose metrics are exported.
pub struct ExportedQueues<'a> {
    pub namespace: &'a str,
    pub queues: &'a [QueueView],
    /// The time at which each queue's oldest ready message became ready, by queue name.
    pub ready_since: &'a [(String, u64)],
    pub health: &'a [Assessment],
}

/// Divides `budget` equally among the namespaces, and redistributes any share that a namespace does not use. `budget`
/// is the maximum number of queues that may export metrics, and `queues` holds each namespace's queue count.
pub fn shares(queues: &[usize], mut budget: usize) -> Vec<usize> {
    let mut fewest_first: Vec<usize> = (0..queues.len()).collect();
    fewest_first.sort_by_key(|position| queues[*position]);
    let mut shares = vec![0; queues.len()];
    for (served, position) in fewest_first.into_iter().enumerate() {
        shares[position] = queues[position].min(budget / (queues.len() - served));
        budget -= shares[position];
    }
    shares
}

/// Records the age of the oldest ready message in each queue.
pub fn record_ages(exported: &[ExportedQueues<'_>], now_ms: u64, scrape: &Registry) -> prometheus::Result<()> {
    let help = "Time since the queue's oldest ready message became ready, or since the queue opened or was resumed \
                if that is later. It is 0 if no message is ready, or while the queue is paused or closed. A requeued \
                message keeps its original time.";
    let ages = scrape.add(GaugeVec::new(Opts::new("dwell_queue_oldest_ready_seconds", help), &LABELS)?)?;
    for ExportedQueues { namespace, ready_since, .. } in exported {
        for (queue, since_ms) in *ready_since {
            let age_ms = if *since_ms == 0 { 0 } else { now_ms.saturating_sub(*since_ms) };
            ages.with_label_values(&[*namespace, queue]).set(age_ms as f64 / 1000.0);
        }
    }
    Ok(())
}

/// Records the status of each exported queue, and of up to [`QUEUES_MAX`] others that have an alarm, so that the limits
/// on exported queues cannot silence an alert. `alarms` has the name of each alarm's namespace.
pub fn record_statuses(
    exported: &[ExportedQueues<'_>],
    mut alarms: Vec<(&str, Alarm)>,
    scrape: &Registry,
) -> prometheus::Result<()> {
    let help = "Always 1. The labels give the queue's status (`stalled`, `failing`, `late`, `paused`, `closed`, \
                `waiting` or `healthy`) and, for the first three, the cause, such as `no_consumers`. A namespace's \
                leader also reports stalled and failing queues that exceed the limits on exported queues.";
    let statuses = scrape.gauge_vec("dwell_queue_status", help, &["namespace", "queue", "status", "cause"])?;
    let record = |namespace: &str, queue: &str, status: QueueStatus, cause: WaitCause| {
        let has_cause = matches!(status, QueueStatus::Stalled | QueueStatus::Failing | QueueStatus::Late);
        let cause = cause.public_name().filter(|_| has_cause).unwrap_or_default();
        statuses.with_label_values(&[namespace, queue, status.public_name().unwrap_or_default(), cause]).set(1);
    };

    let mut recorded = FxHashSet::default();
    for ExportedQueues { namespace, health, .. } in exported {
        for queue in *health {
            let (status, cause) = queue.verdict();
            record(namespace, &queue.vitals.name, status, cause);
            recorded.insert((*namespace, queue.vitals.name.as_str()));
        }
    }

    alarms.sort_by_key(|(_, alarm)| alarm.status.harm_rank());
    let others = alarms.iter().filter(|(namespace, alarm)| !recorded.contains(&(*namespace, alarm.queue.as_str())));
    for (namespace, alarm) in others.take(QUEUES_MAX) {
        record(namespace, &alarm.queue, alarm.status, alarm.cause);
    }
    Ok(())
}

type ReadQueue = fn(&QueueView) -> u64;

/// The per-queue counters. They are replicated, so they survive a failover and are the same on every node.
const TOTALS: [(&str, &str, ReadQueue); 22] = [
    ("dwell_queue_published_total", "Messages published to the queue and stored.", |queue| queue.totals.published),
    ("dwell_queue_delivered_total", "Deliveries (leases granted), including redeliveries.", |queue| {
        queue.totals.delivered
    }),
    ("dwell_queue_acknowledged_total", "Deliveries that a consumer acknowledged.", |queue| queue.totals.acknowledged),
    ("dwell_queue_returned_total", "Deliveries whose lease ended without an acknowledgement.", |queue| {
        queue.totals.returned
    }),
    ("dwell_queue_expired_total", "Messages removed from the queue because they expired.", |queue| {
        queue.totals.expired
    }),
    ("dwell_queue_exhausted_total", "Messages that used their last delivery attempt.", |queue| queue.totals.exhausted),
    ("dwell_queue_rejected_total", "Messages that a consumer rejected.", |queue| queue.totals.rejected),
    ("dwell_queue_overflowed_total", "Messages evicted from the full queue to make room for new ones.", |queue| {
        queue.totals.overflowed
    }),
    ("dwell_queue_recalled_total", "Messages that were recalled.", |queue| queue.totals.recalled),
    (
        "dwell_queue_dead_lettered_total",
        "Messages that were dead-lettered, counted for the queue that they left.",
        |queue| queue.totals.dead_lettered,
    ),
    ("dwell_queue_refused_total", "Publishes rejected because the queue was full.", |queue| queue.totals.refused),
    ("dwell_queue_deduplicated_total", "Publishes discarded because of a duplicate `dedupe_id`.", |queue| {
        queue.totals.deduplicated
    }),
    (
        "dwell_queue_dead_letters_lost_total",
        "Dead letters dropped under the at-most-once strategy because their route matched no queue or formed a cycle.",
        |queue| queue.totals.dead_letters_lost,
    ),
    (
        "dwell_queue_requeued_total",
        "Returned deliveries that were requeued gracefully, without counting as an attempt.",
        |queue| queue.totals.requeued,
    ),
    (
        "dwell_queue_moved_total",
        "Messages moved to other queues by `dwell move` or `dwell retry`, counted for the queue that they left.",
        |queue| queue.totals.moved,
    ),
    (
        "dwell_queue_routed_total",
        "Messages that an exchange routed from its holding queue when they were due.",
        |queue| queue.totals.routed,
    ),
    (
        "dwell_queue_unroutable_total",
        "Messages retained in an exchange's holding queue because they could not be routed when they were due.",
        |queue| queue.totals.unroutable,
    ),
    (
        "dwell_queue_delays_ignored_total",
        "Messages whose AMQP `x-delay` header was ignored because they did not pass through a delayed exchange.",
        |queue| queue.totals.delays_ignored,
    ),
    ("dwell_queue_replaced_total", "Messages replaced by a newer message with the same ID.", |queue| {
        queue.totals.replaced
    }),
    ("dwell_queue_revoked_total", "Leases revoked by a recall, reschedule or expiry.", |queue| queue.totals.revoked),
    ("dwell_queue_snoozed_total", "Deliveries that a consumer postponed without using an attempt.", |queue| {
        queue.totals.snoozed
    }),
    ("dwell_queue_failed_dropped_total", "Failed messages dropped because of their age or size limit.", |queue| {
        queue.totals.failed_dropped
    }),
];

/// Records the gauges and counters of each exported queue.
pub fn record_queues(exported: &[ExportedQueues<'_>], scrape: &Registry) -> prometheus::Result<()> {
    let queues =
        || exported.iter().flat_map(|exported| exported.queues.iter().map(|queue| (exported.namespace, queue)));
    let by_state = scrape.add(GaugeVec::new(
        Opts::new(
            "dwell_queue_messages",
            "Messages in the queue, by state: `scheduled`, `ready`, `leased`, `retained` or `failed`.",
        ),
        &["namespace", "queue", "state"],
    )?)?;
    for (namespace, QueueView { name, counts, .. }) in queues() {
        for (state, count) in [
            ("scheduled", counts.scheduled),
            ("ready", counts.ready),
            ("leased", counts.leased),
            ("retained", counts.retained),
            ("failed", counts.failed),
        ] {
            by_state.with_label_values(&[namespace, name, state]).set(count as f64);
        }
    }
    let gauges: [(&str, &str, ReadQueue); 6] = [
        (
            "dwell_queue_deliverable_messages",
            "Ready messages that additional workers could start, given the queue's limits and groups.",
            |queue| queue.deliverable,
        ),
        (
            "dwell_queue_suspect_waiting",
            "1 if a message that may have crashed a consumer waits for an idle consumer, and otherwise 0.",
            |queue| queue.has_suspect.into(),
        ),
        (
            "dwell_queue_is_delay_queue",
            "1 for an AMQP queue that has never had workers and whose messages expire to a dead-letter target, and \
             otherwise 0.",
            |queue| queue.is_delay_queue.into(),
        ),
        ("dwell_queue_history_bytes", "Size of the queue's message history.", |queue| queue.history_bytes),
        ("dwell_queue_bytes", "Total size of the message bodies in the queue.", |queue| queue.counts.bytes),
        (
            "dwell_queue_consumers",
            "Consumers of the queue that are attached or within their session timeout. Excludes receive calls.",
            |queue| queue.consumers,
        ),
    ];
    for (name, help, read) in TOTALS {
        let counter = scrape.counter_vec(name, help, &LABELS)?;
        for (namespace, queue) in queues() {
            counter.with_label_values(&[namespace, &queue.name]).inc_by(read(queue));
        }
    }
    for (name, help, read) in gauges {
        let gauge = scrape.add(GaugeVec::new(Opts::new(name, help), &LABELS)?)?;
        for (namespace, queue) in queues() {
            gauge.with_label_values(&[namespace, &queue.name]).set(read(queue) as f64);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_queue_has_a_status_even_if_it_is_not_exported() {
        let alarm = Alarm { queue: "mail".to_owned(), status: QueueStatus::Stalled, cause: WaitCause::NoConsumers };
        let scrape = Registry::new();
        record_statuses(&[], vec![("shop", alarm)], &scrape).unwrap();

        let text = prometheus::TextEncoder::new().encode_to_string(&scrape.gather()).unwrap();
        assert!(text.contains(r#"{cause="no_consumers",namespace="shop",queue="mail",status="stalled"} 1"#), "{text}");
    }

    #[test]
    fn a_namespace_with_many_queues_does_not_hide_those_of_the_others() {
        assert_eq!(shares(&[5000], 1000), [1000]);
        assert_eq!(shares(&[3, 0, 7], 1000), [3, 0, 7]);
        assert_eq!(shares(&[5000, 10, 900], 1000), [495, 10, 495]);
        assert_eq!(shares(&[2000; 100], 1000), [10; 100]);
    }
}
