//! Samples of other nodes' clocks.

use std::collections::BTreeMap;

use crate::types::NodeId;

/// The rate at which a clock sample's uncertainty grows with age, in parts per million. Samples become less reliable
/// over time because wall clocks drift and can be reset. Aging ensures that an old, precise sample is eventually
/// replaced, even if newer samples have longer round-trip times.
const AGING_PPM: i64 = 10_000;
/// The age at which a sample expires, in microseconds.
const AGE_US_MAX: i64 = 10_000_000;

/// Bounds on a remote clock's offset from the local monotonic clock, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub lower_us: i64,
    pub upper_us: i64,
    /// The local monotonic time at which the sample was received.
    pub at_us: i64,
}

impl Sample {
    /// Creates a sample from the remote clock reading `shown_us`. `asked_us` and `answered_us` are the local monotonic
    /// times at which the request was sent and the response arrived.
    pub fn new(shown_us: i64, asked_us: i64, answered_us: i64) -> Sample {
        Sample { lower_us: shown_us - answered_us, upper_us: shown_us - asked_us, at_us: answered_us }
    }

    /// Returns the sample's margin of error: how far the true clock offset can be from the midpoint of the lower and
    /// upper bounds.
    pub fn uncertainty_us(&self, now_us: i64) -> i64 {
        (self.upper_us - self.lower_us) / 2 + self.age_us(now_us) * AGING_PPM / 1_000_000
    }

    /// Returns the midpoint of the bounds.
    pub fn middle_us(&self) -> i64 {
        self.lower_us + (self.upper_us - self.lower_us) / 2
    }

    /// Returns the sample's age, capped at the age at which it expires.
    pub fn age_us(&self, now_us: i64) -> i64 {
        (now_us - self.at_us).clamp(0, AGE_US_MAX)
    }

    /// Returns `true` if the sample has not expired.
    pub fn is_current(&self, now_us: i64) -> bool {
        now_us - self.at_us < AGE_US_MAX
    }
}

/// The most precise sample for each node.
#[derive(Debug, Default)]
pub(super) struct Samples {
    best: BTreeMap<NodeId, Sample>,
}

impl Samples {
    /// Stores a sample, unless the existing one is more precise.
    pub fn record(&mut self, node_id: NodeId, sample: Sample) {
        let now_us = sample.at_us;
        let kept = self.best.get(&node_id);
        if kept.is_none_or(|kept| sample.uncertainty_us(now_us) <= kept.uncertainty_us(now_us)) {
            self.best.insert(node_id, sample);
        }
    }

    /// Returns the sample for a node, unless it has expired.
    pub fn of(&self, node_id: NodeId, now_us: i64) -> Option<Sample> {
        self.best.get(&node_id).copied().filter(|sample| sample.is_current(now_us))
    }

    /// Returns all unexpired samples.
    pub fn current(&self, now_us: i64) -> impl Iterator<Item = (NodeId, Sample)> {
        let known = self.best.iter().map(|(node_id, sample)| (*node_id, *sample));
        known.filter(move |(_, sample)| sample.is_current(now_us))
    }

    /// Discards the samples of nodes for which `is_kept` returns `false`.
    pub fn retain(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.best.retain(|node_id, _| is_kept(*node_id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_sample_replaces_an_old_one() {
        let mut samples = Samples::default();
        let second = 1_000_000;
        samples.record(2, Sample::new(5000, 100, 300));
        assert_eq!(samples.of(2, 300), Some(Sample { lower_us: 4700, upper_us: 4900, at_us: 300 }));
        // Each slow response has an uncertainty of 20 ms. The first sample's uncertainty grows by 10 ms per second, so
        // it remains the more precise sample for two seconds.
        let slow = |at_us: i64| Sample::new(5000, at_us - 40_000, at_us);
        samples.record(2, slow(second));
        assert_eq!(samples.of(2, second).map(|sample| sample.at_us), Some(300));
        samples.record(2, slow(2 * second + 400));
        assert_eq!(samples.of(2, 3 * second).map(|sample| sample.at_us), Some(2 * second + 400));
        assert_eq!(samples.of(2, 13 * second), None, "the sample should have expired");
        assert_eq!(samples.of(3, 0), None);
    }
}
