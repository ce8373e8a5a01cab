//! How long the messages of each queue take, while this node leads.

use std::sync::Arc;

use dwell_machine::Released;
use parking_lot::Mutex;
use prometheus::proto::{Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use rustc_hash::FxHashMap;

use super::QUEUES_MAX;

/// Few, since each queue has a series for each.
const BOUNDS_MS: [u64; 5] = [10, 100, 1000, 10_000, 100_000];

/// Counts for each queue; cheap to clone. At most [`QUEUES_MAX`] queues are told apart, those that came first.
#[derive(Clone, Default)]
pub struct QueueTimes(Arc<Mutex<FxHashMap<u64, Times>>>);

/// Of the messages of one queue.
#[derive(Debug, Clone, Copy, Default)]
struct Times {
    /// From due to released.
    lateness: Spread,
    /// From ready to leased for the first time.
    wait: Spread,
}

/// How many took how long.
#[derive(Debug, Clone, Copy, Default)]
struct Spread {
    /// Those within each bound, and within no lower one.
    within: [u64; BOUNDS_MS.len()],
    count: u64,
    sum_ms: u64,
}

impl QueueTimes {
    /// Counts messages that were released just now.
    pub fn released(&self, released: &[Released], now_ms: u64) {
        let mut queues = self.0.lock();
        for Released { queue, due_ms } in released {
            if let Some(times) = times_of(&mut queues, *queue) {
                times.lateness.add(now_ms.saturating_sub(*due_ms));
            }
        }
    }

    /// Counts a message that is delivered for the first time, after so long.
    pub fn delivered(&self, queue: u64, waited_ms: u64) {
        if let Some(times) = times_of(&mut self.0.lock(), queue) {
            times.wait.add(waited_ms);
        }
    }

    /// The queues that have something to tell, the oldest first.
    pub fn queues(&self) -> Vec<u64> {
        let mut queues: Vec<u64> = self.0.lock().keys().copied().collect();
        queues.sort_unstable();
        queues
    }

    /// Adds what there is to tell, and forgets queues without a name: they are gone, or not shown.
    pub(super) fn collect(&self, namespace: &str, names: &FxHashMap<u64, String>, into: &mut Histograms) {
        self.0.lock().retain(|queue, times| {
            let Some(name) = names.get(queue) else { return false };
            for (spread, metrics) in [(&times.lateness, &mut into.lateness), (&times.wait, &mut into.wait)] {
                metrics.extend((spread.count > 0).then(|| spread.metric(namespace, name)));
            }
            true
        });
    }

    /// Of a namespace whose queues are not shown.
    pub(super) fn forget(&self) {
        *self.0.lock() = FxHashMap::default();
    }
}

/// The series of one scrape, of all namespaces.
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
        let lateness = "From due to released, of the scheduled messages of a queue, while this node led.";
        let wait = "From ready to delivered for the first time, of the messages of a queue, while this node led.";
        let families = [
            family("dwell_queue_release_lateness_seconds", lateness, self.lateness),
            family("dwell_queue_wait_seconds", wait, self.wait),
        ];
        families.into_iter().filter(|family| !family.get_metric().is_empty()).collect()
    }
}

fn times_of(queues: &mut FxHashMap<u64, Times>, queue: u64) -> Option<&mut Times> {
    if queues.len() >= QUEUES_MAX { queues.get_mut(&queue) } else { Some(queues.entry(queue).or_default()) }
}

impl Spread {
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

    fn text(times: &QueueTimes, names: &[(u64, &str)]) -> String {
        let names = names.iter().map(|(queue, name)| (*queue, (*name).to_owned())).collect();
        let mut text = Vec::new();
        let mut histograms = Histograms::default();
        times.collect("shop", &names, &mut histograms);
        TextEncoder::new().encode(&histograms.into_families(), &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn each_queue_tells_how_many_of_its_messages_took_how_long() {
        let times = QueueTimes::default();
        assert_eq!(text(&times, &[(1, "a")]), "", "a family without series is none");
        times.delivered(1, 5);
        times.delivered(1, 1_000_000);
        times.released(&[Released { queue: 2, due_ms: 10 }], 60);
        let told = text(&times, &[(1, "a"), (2, "b")]);
        for line in [
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"0.01\"} 1",
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"100\"} 1",
            "dwell_queue_wait_seconds_bucket{namespace=\"shop\",queue=\"a\",le=\"+Inf\"} 2",
            "dwell_queue_release_lateness_seconds_bucket{namespace=\"shop\",queue=\"b\",le=\"0.01\"} 0",
            "dwell_queue_release_lateness_seconds_bucket{namespace=\"shop\",queue=\"b\",le=\"0.1\"} 1",
            "dwell_queue_release_lateness_seconds_sum{namespace=\"shop\",queue=\"b\"} 0.05",
        ] {
            assert!(told.lines().any(|told| told == line), "{line}\nis not in\n{told}");
        }
        text(&times, &[(2, "b")]);
        assert_eq!(times.queues(), [2], "what is gone is forgotten");
    }

    #[test]
    fn no_more_queues_are_told_apart_than_a_scrape_takes() {
        let times = QueueTimes::default();
        for queue in 0..QUEUES_MAX as u64 + 5 {
            times.delivered(queue, 1);
        }
        assert_eq!(times.queues().len(), QUEUES_MAX);
    }
}
