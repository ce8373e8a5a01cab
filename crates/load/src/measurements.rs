//! Measures latencies and the longest gap between publish confirmations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The largest latency that a histogram can record: one hour, in microseconds.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// A latency histogram.
#[derive(Debug, Clone)]
pub struct Latencies {
    microseconds: Histogram<u64>,
}

impl Latencies {
    /// Creates an empty histogram.
    pub fn new() -> anyhow::Result<Latencies> {
        Ok(Latencies { microseconds: Histogram::new_with_max(LATENCY_US_MAX, 3)? })
    }

    /// Records a latency. Negative values, caused by clock skew, are recorded as zero.
    pub fn record_us(&mut self, microseconds: i64) {
        self.microseconds.saturating_record(microseconds.max(0).unsigned_abs());
    }

    /// Merges `other` into this histogram.
    pub fn add(&mut self, other: &Latencies) -> anyhow::Result<()> {
        Ok(self.microseconds.add(&other.microseconds)?)
    }

    /// Returns the percentiles, or `None` if the histogram is empty.
    pub fn percentiles(&self) -> Option<Percentiles> {
        if self.microseconds.is_empty() {
            return None;
        }
        let milliseconds = |microseconds: u64| microseconds as f64 / 1000.0;
        let at = |quantile| milliseconds(self.microseconds.value_at_quantile(quantile));
        Some(Percentiles {
            count: self.microseconds.len(),
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            max_ms: milliseconds(self.microseconds.max()),
        })
    }
}

/// A latency distribution, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Percentiles {
    /// The number of samples.
    pub count: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The maximum.
    pub max_ms: f64,
}

/// A tracker for the longest gap between consecutive confirms, across all producers.
#[derive(Debug)]
pub struct ConfirmGaps {
    began: Instant,
    /// The time of the last confirm, in microseconds since `began`. The value is offset by one, so that zero can mean
    /// that nothing has been confirmed yet.
    last: AtomicU64,
    longest_us: AtomicU64,
}

impl ConfirmGaps {
    pub fn new() -> ConfirmGaps {
        ConfirmGaps { began: Instant::now(), last: AtomicU64::new(0), longest_us: AtomicU64::new(0) }
    }

    /// Records that a publish was just confirmed.
    pub fn record(&self) {
        self.record_at(self.began.elapsed());
    }

    fn record_at(&self, at: Duration) {
        let now = u64::try_from(at.as_micros()).unwrap_or(u64::MAX - 1) + 1;
        // Concurrent calls may arrive out of order. An older timestamp can be ignored, because it falls within a gap
        // that has already been measured.
        let last = self.last.fetch_max(now, Ordering::Relaxed);
        if last != 0 && now > last {
            self.longest_us.fetch_max(now - last, Ordering::Relaxed);
        }
    }

    pub fn longest(&self) -> Duration {
        Duration::from_micros(self.longest_us.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_in_milliseconds() {
        let mut latencies = Latencies::new().unwrap();
        assert_eq!(latencies.percentiles(), None);
        (1..=1000).for_each(|number| latencies.record_us(number * 1000));
        latencies.record_us(-5);
        let percentiles = latencies.percentiles().unwrap();
        assert!((percentiles.p50_ms - 500.0).abs() < 2.0, "{percentiles:?}");
        assert!((percentiles.max_ms - 1000.0).abs() < 2.0, "{percentiles:?}");
    }

    #[test]
    fn gaps_are_measured_from_the_first_confirm() {
        let confirm_gaps = ConfirmGaps::new();
        for milliseconds in [500, 510, 700, 705] {
            confirm_gaps.record_at(Duration::from_millis(milliseconds));
        }
        assert_eq!(confirm_gaps.longest(), Duration::from_millis(190));
    }
}
