//! What is told of queues one by one.

use dwell_machine::QueueView;
use prometheus::{GaugeVec, IntCounterVec, Opts, Registry};

const LABELS: [&str; 2] = ["namespace", "queue"];

/// The queues of one namespace that are shown.
pub struct Shown<'a> {
    pub namespace: &'a str,
    pub queues: &'a [QueueView],
    /// Of the same queues, by name.
    pub ready_since: &'a [(String, u64)],
}

/// How many queues of each namespace are shown, if they have so many and there is room for `room`. All get the same, and what one
/// does not need is the others'.
pub fn shares(queues: &[usize], mut room: usize) -> Vec<usize> {
    let mut fewest_first: Vec<usize> = (0..queues.len()).collect();
    fewest_first.sort_by_key(|position| queues[*position]);
    let mut shares = vec![0; queues.len()];
    for (served, position) in fewest_first.into_iter().enumerate() {
        shares[position] = queues[position].min(room / (queues.len() - served));
        room -= shares[position];
    }
    shares
}

/// Tells how long the message has been ready in each queue that is ready for longest.
pub fn record_ages(shown: &[Shown<'_>], now_ms: u64, scrape: &Registry) -> Result<(), prometheus::Error> {
    let help = "For how long the message has been ready that is ready for longest; 0: none is.";
    let ages = GaugeVec::new(Opts::new("dwell_queue_oldest_ready_seconds", help), &LABELS)?;
    for Shown { namespace, ready_since, .. } in shown {
        for (queue, since_ms) in *ready_since {
            let age_ms = if *since_ms == 0 { 0 } else { now_ms.saturating_sub(*since_ms) };
            ages.with_label_values(&[*namespace, queue]).set(age_ms as f64 / 1000.0);
        }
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

/// Tells what each queue holds, and what has gone through it.
pub fn record_queues(shown: &[Shown<'_>], scrape: &Registry) -> Result<(), prometheus::Error> {
    let queues = || shown.iter().flat_map(|shown| shown.queues.iter().map(|queue| (shown.namespace, queue)));
    let by_state = GaugeVec::new(
        Opts::new("dwell_queue_messages", "Messages of a queue, by state."),
        &["namespace", "queue", "state"],
    )?;
    scrape.register(Box::new(by_state.clone()))?;
    let states: [(&str, ReadQueue); 3] = [
        ("scheduled", |queue| queue.counts.scheduled),
        ("ready", |queue| queue.counts.ready),
        ("leased", |queue| queue.counts.leased),
    ];
    for (namespace, queue) in queues() {
        for (state, read) in states {
            by_state.with_label_values(&[namespace, &queue.name, state]).set(read(queue) as f64);
        }
    }
    let gauges: [(&str, &str, ReadQueue); 2] = [
        ("dwell_queue_bytes", "Body bytes of a queue's messages.", |queue| queue.counts.bytes),
        ("dwell_queue_consumers", "Consumers of a queue.", |queue| queue.consumers),
    ];
    for (name, help, read) in TOTALS {
        let counter = IntCounterVec::new(Opts::new(name, help), &LABELS)?;
        for (namespace, queue) in queues() {
            counter.with_label_values(&[namespace, &queue.name]).inc_by(read(queue));
        }
        scrape.register(Box::new(counter))?;
    }
    for (name, help, read) in gauges {
        let gauge = GaugeVec::new(Opts::new(name, help), &LABELS)?;
        for (namespace, queue) in queues() {
            gauge.with_label_values(&[namespace, &queue.name]).set(read(queue) as f64);
        }
        scrape.register(Box::new(gauge))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_queues_does_not_hide_those_of_the_others() {
        assert_eq!(shares(&[5000], 1000), [1000]);
        assert_eq!(shares(&[3, 0, 7], 1000), [3, 0, 7]);
        assert_eq!(shares(&[5000, 10, 900], 1000), [495, 10, 495]);
        assert_eq!(shares(&[2000; 100], 1000), [10; 100]);
    }
}
