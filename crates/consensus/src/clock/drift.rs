//! Estimates the drift rate of this node's monotonic clock relative to the majority of the cluster's clocks.

use super::agreement::TOLERANCE_US;

/// The maximum plausible drift of a monotonic clock, in parts per million. Anything larger is treated as a clock jump.
const DRIFT_PPM_MAX: i64 = 100_000;
/// The maximum interval between observations, in microseconds. Longer intervals are clamped to this value when
/// computing how far a clock could have drifted. Otherwise, a clock jump during a long interval could be mistaken for
/// drift.
const GAP_US_MAX: i64 = 5_000_000;
/// The minimum interval between two observations, in microseconds. The drift rate cannot be measured reliably over a
/// shorter interval.
const INTERVAL_US_MIN: i64 = 200_000;
/// The settling period after the nodes' clocks jump, in microseconds. Cluster time starts to follow the clocks only
/// after they have been stable for this long.
const SETTLED_US: i64 = 10_000_000;
/// The settling period after a clock jump in a single-node cluster, in microseconds. It is longer than `SETTLED_US`
/// because no other node can confirm the new time.
const SETTLED_ALONE_US: i64 = 60_000_000;
/// The maximum period over which long-term drift is averaged, in microseconds. The period is limited because drift
/// varies with temperature.
const RUN_US_MAX: i64 = 86_400_000_000;

/// A measurement of the offset between the local monotonic clock and the time agreed on by the cluster.
#[derive(Debug, Clone, Copy)]
struct Observation {
    at_us: i64,
    offset_us: i64,
}

/// An estimator of local clock drift. It also detects sudden jumps in the wall-clock time on which the nodes agree.
#[derive(Debug, Default)]
pub(super) struct DriftEstimator {
    last: Option<Observation>,
    /// The first observation used to estimate long-term drift. It is reset whenever the clocks jump.
    begin: Option<Observation>,
    drift_ppm: i64,
    stepped_at_us: Option<i64>,
}

impl DriftEstimator {
    /// Records that the cluster's agreed time is `offset_us` ahead of the local monotonic clock. If the offset changed
    /// too fast to be explained by drift, returns the size of the jump.
    pub fn observe(&mut self, now_us: i64, offset_us: i64) -> Option<i64> {
        let observation = Observation { at_us: now_us, offset_us };
        let (Some(last), Some(begin)) = (self.last, self.begin) else {
            self.last = Some(observation);
            self.begin = Some(observation);
            return None;
        };
        let passed_us = now_us - last.at_us;
        let change_us = offset_us - last.offset_us;
        if passed_us < INTERVAL_US_MIN {
            return None;
        }
        self.last = Some(observation);
        if change_us.abs() > passed_us.min(GAP_US_MAX) * DRIFT_PPM_MAX / 1_000_000 {
            self.begin = Some(observation);
            self.distrust(now_us);
            return Some(change_us);
        }
        // The check above bounds `change_us`, so this cannot overflow.
        self.drift_ppm = (self.drift_ppm + change_us * 1_000_000 / passed_us) / 2;
        if now_us - begin.at_us >= RUN_US_MAX {
            let middle = |from: i64, to: i64| from + (to - from) / 2;
            self.begin =
                Some(Observation { at_us: middle(begin.at_us, now_us), offset_us: middle(begin.offset_us, offset_us) });
        }
        None
    }

    /// Switches to the long-term drift estimate. Called when a majority of the clocks no longer agree, a state known as
    /// holdover.
    ///
    /// The short-term estimate is too noisy for extrapolation. With samples taken 500 ms apart, just 1 ms of jitter
    /// would cause an error of minutes per day.
    pub fn enter_holdover(&mut self) {
        self.drift_ppm = self.lasting_drift_ppm();
    }

    /// Returns the average drift since the last clock jump, in parts per million. The first `TOLERANCE_US` of any
    /// change in offset is ignored, because even correct clocks can be off by that much.
    fn lasting_drift_ppm(&self) -> i64 {
        let (Some(begin), Some(last)) = (self.begin, self.last) else { return 0 };
        let passed_us = last.at_us - begin.at_us;
        let change_us = last.offset_us - begin.offset_us;
        let certain_us = change_us.signum() * (change_us.abs() - TOLERANCE_US).max(0);
        // This cannot overflow, because clocks drift by a few hours at most within the one-day window.
        if passed_us > 0 { certain_us * 1_000_000 / passed_us } else { 0 }
    }

    /// Marks the nodes' wall clocks as unstable. Cluster time is not adjusted toward them until a new settling period
    /// has elapsed.
    pub fn distrust(&mut self, now_us: i64) {
        self.stepped_at_us = Some(now_us);
    }

    /// Returns the drift of the cluster's agreed time relative to the monotonic clock, in parts per million. A positive
    /// value means that the agreed time runs faster.
    pub fn drift_ppm(&self) -> i64 {
        self.drift_ppm
    }

    /// Returns `true` if enough time has passed since the last clock jump for the clocks to be considered stable.
    pub fn is_settled(&self, now_us: i64, is_alone: bool) -> bool {
        let wait_us = if is_alone { SETTLED_ALONE_US } else { SETTLED_US };
        self.stepped_at_us.is_none_or(|stepped_us| now_us - stepped_us >= wait_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn drift_is_estimated_within_a_few_observations() {
        let mut drift = DriftEstimator::default();
        for observation in 0..10 {
            // The monotonic clock runs 5% fast.
            assert_eq!(drift.observe(observation * SECOND, -observation * 50_000), None);
        }
        assert!((-50_000..-49_800).contains(&drift.drift_ppm()), "{}", drift.drift_ppm());
    }

    #[test]
    fn holdover_uses_the_long_term_drift() {
        let mut drift = DriftEstimator::default();
        // Simulate 50 ppm of drift with 1 ms of jitter. Run for three days, so that the one-day estimation window has
        // to move.
        for observation in 0..3 * 86_400 {
            drift.observe(observation * SECOND, observation * 50 + observation % 2 * 1000);
        }
        drift.enter_holdover();
        assert!((40..=50).contains(&drift.drift_ppm()), "{}", drift.drift_ppm());
        let mut brief = DriftEstimator::default();
        brief.observe(0, 0);
        brief.observe(SECOND / 2, 1000);
        brief.enter_holdover();
        assert_eq!(brief.drift_ppm(), 0);
    }

    #[test]
    fn a_step_is_not_drift_and_must_settle() {
        let mut drift = DriftEstimator::default();
        drift.observe(0, 0);
        assert!(drift.is_settled(0, true));
        assert_eq!(drift.observe(SECOND, 3600 * SECOND), Some(3600 * SECOND));
        assert_eq!(drift.drift_ppm(), 0);
        assert!(!drift.is_settled(5 * SECOND, false));
        assert!(drift.is_settled(11 * SECOND, false));
        assert!(!drift.is_settled(11 * SECOND, true));
        assert_eq!(drift.observe(12 * SECOND, 3600 * SECOND), None);
    }

    #[test]
    fn a_step_during_holdover_must_settle() {
        let mut drift = DriftEstimator::default();
        drift.observe(0, 0);
        drift.enter_holdover();
        assert_eq!(drift.observe(3600 * SECOND, 60 * SECOND), Some(60 * SECOND));
        assert!(!drift.is_settled(3605 * SECOND, false));
        drift.enter_holdover();
        assert_eq!(drift.observe(7200 * SECOND, 60 * SECOND + 180_000), None, "50 ppm for an hour is not a step");
    }
}
