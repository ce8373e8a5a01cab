//! Cluster time as a linear function of this node's monotonic clock.

/// The maximum amount by which cluster time speeds up or slows down to correct an error, in parts per million. At this
/// limit (3%), a two-second delay takes 1.94 to 2.06 seconds.
pub(super) const SLEW_PPM_MAX: i64 = 30_000;
/// The period over which an error in cluster time is gradually corrected. Large errors take longer, because
/// `SLEW_PPM_MAX` limits the rate of correction.
const SLEW_US: i64 = 1_000_000;

/// A mapping from monotonic time to cluster time, both in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinearModel {
    monotonic_us: i64,
    cluster_us: i64,
    /// The rate at which the time agreed on by the nodes drifts from the local monotonic clock, in parts per million.
    /// Positive if the local clock runs slower.
    drift_ppm: i64,
    /// The rate adjustment that gradually corrects cluster time, in parts per million. Positive values speed it up.
    slew_ppm: i64,
}

impl LinearModel {
    /// Creates a model that maps `monotonic_us` to `cluster_us` and advances at the rate of the monotonic clock.
    pub fn through(monotonic_us: i64, cluster_us: i64) -> LinearModel {
        LinearModel { monotonic_us, cluster_us, drift_ppm: 0, slew_ppm: 0 }
    }

    /// Returns the cluster time at `monotonic_us`.
    pub fn at(&self, monotonic_us: i64) -> i64 {
        let passed_us = (monotonic_us - self.monotonic_us).max(0);
        let gained_us = i128::from(passed_us) * i128::from(self.drift_ppm + self.slew_ppm) / 1_000_000;
        // The cast is lossless, because `gained_us` is a small fraction of the elapsed time.
        self.cluster_us + passed_us + gained_us as i64
    }

    /// Returns the monotonic time of the model's last adjustment.
    pub fn began_us(&self) -> i64 {
        self.monotonic_us
    }

    /// Returns the slew rate, in parts per million. A positive rate means that cluster time runs faster than the
    /// majority of the nodes' clocks.
    pub fn slew_ppm(&self) -> i64 {
        self.slew_ppm
    }

    /// Changes the rate of cluster time from `monotonic_us` onward, without making the time jump.
    pub fn set_rate(&mut self, monotonic_us: i64, drift_ppm: i64, slew_ppm: i64) {
        self.cluster_us = self.at(monotonic_us);
        self.monotonic_us = monotonic_us;
        self.drift_ppm = drift_ppm;
        self.slew_ppm = slew_ppm;
    }

    /// Jumps to a new cluster time without changing the rate.
    pub fn set(&mut self, monotonic_us: i64, cluster_us: i64) {
        self.monotonic_us = monotonic_us;
        self.cluster_us = cluster_us;
    }
}

/// Returns the rate adjustment, in parts per million, needed to correct `error_us`. A positive error means that cluster
/// time is behind the nodes' clocks.
pub(super) fn slew_for(error_us: i64) -> i64 {
    (error_us.clamp(-SLEW_US, SLEW_US) * 1_000_000 / SLEW_US).clamp(-SLEW_PPM_MAX, SLEW_PPM_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn slewing_corrects_an_error_exactly() {
        let mut model = LinearModel::through(0, 0);
        // The nodes' clocks are one minute ahead of cluster time.
        let agreed = |now_us: i64| now_us + 60 * SECOND;
        let mut now_us = 0;
        while agreed(now_us) - model.at(now_us) > SECOND / 1000 {
            let before_us = model.at(now_us);
            model.set_rate(now_us, 0, slew_for(agreed(now_us) - model.at(now_us)));
            now_us += SECOND / 2;
            let passed_us = model.at(now_us) - before_us;
            assert!((SECOND / 2..=SECOND / 2 * 103 / 100).contains(&passed_us), "{passed_us}");
        }
        assert!((1990 * SECOND..2010 * SECOND).contains(&now_us), "{now_us}");
        assert_eq!([slew_for(-60 * SECOND), slew_for(-500), slew_for(0)], [-SLEW_PPM_MAX, -500, 0]);
        assert_eq!([slew_for(i64::MIN), slew_for(i64::MAX)], [-SLEW_PPM_MAX, SLEW_PPM_MAX]);
    }

    #[test]
    fn drift_is_compensated_continuously() {
        let mut model = LinearModel::through(0, 100);
        model.set_rate(0, -50_000, 0);
        assert_eq!(model.at(20 * SECOND), 100 + 19 * SECOND);
        assert_eq!(model.at(-SECOND), 100, "time must not run backward");
        assert_eq!(model.at(i64::MAX / 8), 100 + i64::MAX / 8 - i64::MAX / 8 / 20, "must not overflow");
    }
}
