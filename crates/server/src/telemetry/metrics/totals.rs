//! Sums the metrics of a node's replicas, each of which has its own registry.
//!
//! A plain sum would drop when a replica is removed from the node, and Prometheus would treat that as a counter reset.
//! Counters and histograms therefore use running totals. Each scrape adds the amount by which each replica's value has
//! increased since the previous scrape.

use std::collections::{BTreeMap, HashMap};

use dwell_consensus::types::GroupId;
use prometheus::proto::{Counter, Gauge, Metric, MetricFamily, MetricType};

/// The metrics for resources that all replicas share. These metrics must not be summed, because each replica already
/// reports the node's total.
const NODE_WIDE: [&str; 2] = ["dwell_state_block_cache_bytes", "dwell_state_memtable_bytes"];

/// The values of one time series. A counter or gauge has a single value. A histogram has its count, sum and buckets.
type Values = Vec<f64>;

/// Metrics summed over all replicas on this node, except for the replica of the `default` namespace.
#[derive(Default)]
pub struct Totals {
    /// The metric families, by name.
    families: BTreeMap<String, Family>,
    /// The total number of series in all families.
    series: usize,
    /// Each replica's values at the last scrape, by series number.
    counted: HashMap<GroupId, BTreeMap<usize, Values>>,
}

struct Family {
    /// The metric family's name, help text and type, without any samples.
    head: MetricFamily,
    series: Vec<Series>,
}

struct Series {
    number: usize,
    /// The first sample seen, which provides the labels and bucket bounds.
    shape: Metric,
    sum: Values,
}

impl Totals {
    /// Starts a scrape. Resets the gauges, and discards the values recorded for replicas that are no longer on this
    /// node.
    pub fn begin(&mut self, is_here: impl Fn(GroupId) -> bool) {
        self.counted.retain(|group, _| is_here(*group));
        let gauges = self.families.values_mut().filter(|family| family.head.get_field_type() == MetricType::GAUGE);
        gauges.flat_map(|family| &mut family.series).for_each(|series| series.sum.fill(0.0));
    }

    /// Adds a replica's metrics to the totals. Must be called exactly once for each replica during a scrape.
    pub fn add_replica(&mut self, group: GroupId, families: Vec<MetricFamily>) {
        let counted = self.counted.entry(group).or_default();
        for mut head in families.into_iter().filter(|family| !NODE_WIDE.contains(&family.name())) {
            let kind = head.get_field_type();
            let metrics = head.take_metric();
            let family = self.families.entry(head.name().to_owned()).or_insert(Family { head, series: Vec::new() });
            for metric in metrics {
                let now = values_of(kind, &metric);
                let known = family.series.iter().position(|series| series.shape.get_label() == metric.get_label());
                let position = known.unwrap_or_else(|| {
                    family.series.push(Series { number: self.series, shape: metric, sum: vec![0.0; now.len()] });
                    self.series += 1;
                    family.series.len() - 1
                });
                let series = &mut family.series[position];
                if kind == MetricType::GAUGE {
                    add(&mut series.sum, now);
                } else {
                    let before = counted.entry(series.number).or_default();
                    add(&mut series.sum, increase(before, &now));
                    *before = now;
                }
            }
        }
    }

    /// Adds the totals to the metrics from the node's own registry and returns the result.
    pub fn merge_into(&self, mut own: Vec<MetricFamily>) -> Vec<MetricFamily> {
        for (name, Family { head, series }) in &self.families {
            let position = own.iter().position(|family| family.name() == name).unwrap_or_else(|| {
                own.push(head.clone());
                own.len() - 1
            });
            let kind = head.get_field_type();
            let metrics = own[position].mut_metric();
            for Series { shape, sum, .. } in series {
                match metrics.iter_mut().find(|metric| metric.get_label() == shape.get_label()) {
                    Some(metric) => {
                        let mut values = values_of(kind, metric);
                        add(&mut values, sum.iter().copied());
                        *metric = with_values(kind, metric, &values);
                    }
                    None => metrics.push(with_values(kind, shape, sum)),
                }
            }
        }
        own
    }
}

fn add(sum: &mut [f64], more: impl IntoIterator<Item = f64>) {
    sum.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

/// Returns the difference between the current and previous counter values. Returns `now` unchanged if the replica is
/// new or its counters were reset. A reset happens when a replica is removed from this node and later added again.
fn increase(before: &[f64], now: &[f64]) -> Values {
    let is_monotonic = before.len() == now.len() && before.iter().zip(now).all(|(before, now)| before <= now);
    if is_monotonic { now.iter().zip(before).map(|(now, before)| now - before).collect() } else { now.to_vec() }
}

fn values_of(kind: MetricType, metric: &Metric) -> Values {
    match kind {
        MetricType::COUNTER => vec![metric.get_counter().get_value()],
        MetricType::GAUGE => vec![metric.get_gauge().get_value()],
        MetricType::HISTOGRAM => {
            let histogram = metric.get_histogram();
            let buckets = histogram.get_bucket().iter().map(|bucket| bucket.cumulative_count() as f64);
            [histogram.get_sample_count() as f64, histogram.get_sample_sum()].into_iter().chain(buckets).collect()
        }
        MetricType::SUMMARY | MetricType::UNTYPED => Vec::new(),
    }
}

fn with_values(kind: MetricType, shape: &Metric, values: &[f64]) -> Metric {
    let mut metric = shape.clone();
    match (kind, values) {
        (MetricType::COUNTER, [value]) => {
            let mut counter = Counter::default();
            counter.set_value(*value);
            metric.set_counter(counter);
        }
        (MetricType::GAUGE, [value]) => {
            let mut gauge = Gauge::default();
            gauge.set_value(*value);
            metric.set_gauge(gauge);
        }
        (MetricType::HISTOGRAM, [count, sum, within @ ..]) => {
            let mut histogram = shape.get_histogram().clone();
            let mut buckets = histogram.get_bucket().to_vec();
            buckets.iter_mut().zip(within).for_each(|(bucket, within)| bucket.set_cumulative_count(*within as u64));
            histogram.set_bucket(buckets);
            histogram.set_sample_count(*count as u64);
            histogram.set_sample_sum(*sum);
            metric.set_histogram(histogram);
        }
        _ => {}
    }
    metric
}

#[cfg(test)]
mod tests {
    use prometheus::{Histogram, HistogramOpts, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

    use super::*;

    /// Returns a registry in which every metric has been updated to reflect the given number of events.
    fn counting(times: u32) -> Registry {
        let registry = Registry::new();
        let counter = IntCounterVec::new(Opts::new("done_total", "."), &["how"]).unwrap();
        counter.with_label_values(&["well"]).inc_by(times.into());
        let histogram = Histogram::with_opts(HistogramOpts::new("took", ".").buckets(vec![1.0])).unwrap();
        (0..times).for_each(|_| histogram.observe(0.5));
        registry.register(Box::new(counter)).unwrap();
        registry.register(Box::new(histogram)).unwrap();
        for name in ["open", "dwell_state_memtable_bytes"] {
            let gauge = IntGauge::new(name, ".").unwrap();
            gauge.set(times.into());
            registry.register(Box::new(gauge)).unwrap();
        }
        registry
    }

    /// Runs a scrape and returns five values: the counter, a histogram bucket, the histogram count and two gauges. The
    /// node's own registry contributes 1 to each value.
    fn scrape(totals: &mut Totals, replicas: &[(GroupId, u32)]) -> [u32; 5] {
        totals.begin(|group| replicas.iter().any(|(here, _)| *here == group));
        replicas.iter().for_each(|(group, times)| totals.add_replica(*group, counting(*times).gather()));
        let text = TextEncoder::new().encode_to_string(&totals.merge_into(counting(1).gather())).unwrap();
        [r#"done_total{how="well"}"#, r#"took_bucket{le="1"}"#, "took_count", "open", "dwell_state_memtable_bytes"]
            .map(|series| text.lines().find_map(|line| line.strip_prefix(series)).unwrap().trim().parse().unwrap())
    }

    #[test]
    fn totals_do_not_decrease_when_a_replica_leaves() {
        let mut totals = Totals::default();
        assert_eq!(scrape(&mut totals, &[]), [1, 1, 1, 1, 1]);
        assert_eq!(scrape(&mut totals, &[(2, 10), (3, 100)]), [111, 111, 111, 111, 1]);
        assert_eq!(scrape(&mut totals, &[(2, 20), (3, 100)]), [121, 121, 121, 121, 1]);
        assert_eq!(scrape(&mut totals, &[(2, 20)]), [121, 121, 121, 21, 1]);
        assert_eq!(scrape(&mut totals, &[(2, 20), (3, 200)]), [321, 321, 321, 221, 1], "replica 3 returned");
        assert_eq!(scrape(&mut totals, &[(2, 5), (3, 200)]), [326, 326, 326, 206, 1], "replica 2 was reset");
    }

    #[test]
    fn metrics_that_only_other_replicas_have_are_exported() {
        let mut totals = Totals::default();
        totals.add_replica(2, counting(3).gather());
        let text = TextEncoder::new().encode_to_string(&totals.merge_into(Vec::new())).unwrap();
        assert!(text.contains("done_total{how=\"well\"} 3\n") && text.contains("took_sum 1.5\n"), "{text}");
    }
}
