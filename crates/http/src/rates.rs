//! Derives message rates from the counters that successive requests see. Queues that nobody watches cost nothing.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use dwell_proto::v1;
use parking_lot::Mutex;
use serde::Serialize;
use utoipa::ToSchema;

/// The shortest interval over which a rate is reported.
pub const INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The time after which a new sample is kept.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The age at which a sample is too old to give a current rate.
const AGE_MAX: Duration = Duration::from_secs(120);
/// The maximum number of tracked queues, which use about 6 MiB.
const QUEUES_MAX: usize = 50_000;

/// Messages per second, averaged since an earlier request for the queue on this node, at most two minutes ago.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, ToSchema)]
pub struct Rates {
    pub published: f64,
    pub delivered: f64,
    pub acknowledged: f64,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    totals: [u64; 3],
}

/// The two latest samples of each recently requested queue.
#[derive(Default)]
pub struct RateTracker {
    hasher: RandomState,
    samples: Mutex<HashMap<u64, [Sample; 2]>>,
}

impl RateTracker {
    /// Records a queue's counters. Returns `None` if there is no recent sample to compare them with.
    pub fn observe(&self, namespace: &str, queue: &v1::Queue, now: Instant) -> Option<Rates> {
        let totals = queue.totals?;
        let current = Sample { at: now, totals: [totals.published, totals.delivered, totals.acknowledged] };
        let mut samples = self.samples.lock();
        if samples.len() > QUEUES_MAX {
            samples.clear();
        }
        let key = self.hasher.hash_one((namespace, &queue.name, queue.created_at_ms));
        let [older, newer] = samples.entry(key).or_insert([current; 2]);
        if now - newer.at >= SAMPLE_INTERVAL {
            *older = std::mem::replace(newer, current);
        }
        if now - older.at > AGE_MAX {
            *older = *newer;
        }
        let interval = Some(now - older.at).filter(|interval| *interval >= INTERVAL_MIN)?;
        let [published, delivered, acknowledged] = std::array::from_fn(|index| {
            current.totals[index].saturating_sub(older.totals[index]) as f64 / interval.as_secs_f64()
        });
        Some(Rates { published, delivered, acknowledged })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_a_recent_sample_of_the_same_queue() {
        let (tracker, start) = (RateTracker::default(), Instant::now());
        let observe = |created_at_ms, seconds, published| {
            let totals = Some(v1::QueueTotals { published, ..Default::default() });
            let queue = v1::Queue { created_at_ms, totals, ..Default::default() };
            tracker.observe("default", &queue, start + Duration::from_secs(seconds)).map(|rates| rates.published)
        };
        assert_eq!(observe(1, 0, 100), None);
        assert_eq!(observe(1, 2, 120), Some(10.0));
        assert_eq!(observe(1, 10, 120), Some(2.0));
        assert_eq!(observe(1, 20, 120), Some(0.0));
        assert_eq!(observe(2, 21, 500), None);
        assert_eq!(observe(1, 500, 900), None);
    }
}
