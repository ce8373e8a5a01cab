//! Per-queue latency histograms, recorded on the leader.

use std::sync::Arc;

use dwell_machine::Released;
use parking_lot::Mutex;
use prometheus::proto::{Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use rustc_hash::FxHashMap;

use super::queues::QUEUES_MAX;

/// The histogram bucket bounds. The list is short because each bucket adds one time series per queue.
const BOUNDS_MS: [u64; 5] = [10, 100, 1000, 10_000, 100_000];

/// Latency histograms for the first [`QUEUES_MAX`] queues. Cheap to clone.
#[derive(Clone, Default)]
pub struct QueueLatency(Arc<Mutex<FxHashMap<u64, Times>>>);

/// A queue's latency histograms.
#[derive(Debug, Clone, Copy, Default)]
struct Times {
    /// The delay between a message's due time and the moment at which it becomes ready for delivery.
    lateness: Buckets,
    /// The time that a ready message waits for its first delivery.
    wait: Buckets,
}

/// A histogram of durations.
#[derive(Debug, Clone, Copy, Default)]
struct Buckets {
    /// The number of observations in each bucket (not cumulative).
    within: [u64; BOUNDS_MS.len()],
    count: u64,
    sum_ms: u64,
}

impl QueueLatency {
    /// Records the delay between each message's due time and `now_ms`, the time at which it became ready.
    pub fn released(&self, released: &[Released], now_ms: u64) {
        let mut queues = self.0.lock();
        for Released { queue, due_ms } in released {
            if let Some(times) = entry(&mut queues, *queue) {
                times.lateness.add(now_ms.saturating_sub(*due_ms));
            }
        }
    }

    /// Records how long a message waited for its first delivery.
    pub fn delivered(&self, queue: u64, waited_ms: u64) {
        if let Some(times) = entry(&mut self.0.lock(), queue) {
            times.wait.add(waited_ms);
        }
    }

    /// Returns the IDs of the queues that have samples, in the order in which the queues were created.
    pub fn queues(&self) -> Vec<u64> {
        let mut queues: Vec<u64> = self.0.lock().keys().copied().collect();
        queues.sort_unstable();
        queues
    }

    /// Adds the non-empty histograms to `into`. Discards the histograms of queues that are not in `names`, because
    /// those queues have been deleted or are not exported.
    pub(super) fn collect(&self, namespace: &str, names: &FxHashMap<u64, String>, into: &mut Histograms) {
        self.0.lock().retain(|queue, times| {
            let Some(name) = names.get(queue) else { return false };
            for (buckets, metrics) in [(&times.lateness, &mut into.lateness), (&times.wait, &mut into.wait)] {
                metrics.extend((buckets.count > 0).then(|| buckets.metric(namespace, name)));
            }
            true
        });
    }

    /// Discards all histograms. Used for namespaces that export no per-queue metrics.
    pub(super) fn clear(&self) {
        *self.0.lock() = FxHashMap::default();
    }
}

/// The queue latency histograms collected from all namespaces during a scrape.
#[derive(Default)]
pub(super) struct Histograms {
    lateness: Vec<Metric>,
    wait: Vec<Metric>,
}

impl Histograms {
    pub fn into_families(self) -> Vec<MetricFamily> {
        let family = |name: &str, help: &str, metrics| {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(MetricType::HISTOGRAM);
            family.set_metric(metrics);
            family
        };
        let lateness = "Time from a scheduled message's due time to its release, per queue. Recorded only on the \
                        leader, so sum it across nodes.";
        let wait = "Time from a message becoming ready to its first delivery, per queue. Recorded only on the \
                    leader, so sum it across nodes.";
        let families = [
            family("dwell_queue_release_lateness_seconds", lateness, self.lateness),
            family("dwell_queue_wait_seconds", wait, self.wait),
        ];
        families.into_iter().filter(|family| !family.get_metric().is_empty()).collect()
    }
}

fn entry(queues: &mut FxHashMap<u64, Times>, queue: u64) -> Option<&mut Times> {
    if queues.len() >= QUEUES_MAX { queues.get_mut(&queue) } else { Some(queues.entry(queue).or_default()) }
}

impl Buckets {
    fn add(&mut self, took_ms: u64) {
        if let Some(bound) = BOUNDS_MS.iter().position(|bound_ms| took_ms <= *bound_ms) {
            self.within[bound] += 1;
        }
        self.count += 1;
        self.sum_ms = self.sum_ms.saturating_add(took_ms);
    }

    fn metric(&self, namespace: &str, queue: &str) -> Metric {
        let mut cumulative = 0;
        let buckets = BOUNDS_MS.iter().zip(self.within).map(|(bound_ms, within)| {
            cumulative += within;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound_ms as f64 / 1000.0);
            bucket.set_cumulative_count(cumulative);
            bucket
        });
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(self.count);
        histogram.set_sample_sum(self.sum_ms as f64 / 1000.0);
        let labels = [("namespace", namespace), ("queue", queue)].map(|(name, value)| {
            let mut label = LabelPair::default();
            label.set_name(name.to_owned());
            label.set_value(value.to_owned());
            label
        });
        let mut metric = Metric::from_label(labels.into());
        metric.set_histogram(histogram);
        metric
    }
}

#[cfg(test)]
mod tests {
    use prometheus::{Encoder as _, TextEncoder};

    use super::*;

    fn text(times: &QueueLatency, names: &[(u64, &str)]) -> String {
        let names = names.iter().map(|(queue, name)| (*queue, (*name).to_owned())).collect();
        let mut text = Vec::new();
        let mut histograms = Histograms::default();
        times.collect("shop", &names, &mut histograms);
        TextEncoder::new().encode(&histograms.into_families(), &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn each_queue_has_latency_histograms() {
        let times = QueueLatency::default();
        assert_eq!(text(&times, &[(1, "a")]), "", "a family without series is omitted");
        times.delivered(1, 5);
        times.delivered(1, 1_000_000);
        times.released(&[Released { queue: 2, due_ms: 10 }], 60);
        let output = text(&times, &[(1, "a"), (2, "b")]);
        for line in [
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"0.01\"} 1",
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"100\"} 1",
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"+Inf\"} 2",
            "dwell_queue_release_lateness_seconds_bucket{namespace=\"shop\",queue=\"b\",le=\"0.01\"} 0",
            "dwell_queue_release_lateness_seconds_bucket{namespace=\"shop\",queue=\"b\",le=\"0.1\"} 1",
            "dwell_queue_release_lateness_seconds_sum{namespace=\"shop\",queue=\"b\"} 0.05",
        ] {
            assert!(output.lines().any(|output| output == line), "{line}\nis not in\n{output}");
        }
        text(&times, &[(2, "b")]);
        assert_eq!(times.queues(), [2], "deleted queues are no longer tracked");
    }

    #[test]
    fn the_number_of_tracked_queues_is_bounded() {
        let times = QueueLatency::default();
        for queue in 0..QUEUES_MAX as u64 + 5 {
            times.delivered(queue, 1);
        }
        assert_eq!(times.queues().len(), QUEUES_MAX);
    }
}
