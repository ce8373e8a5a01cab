//! Tracks the injected clock errors and bounds their effect on message delays.
//!
//! Cluster time follows the majority of the members' clocks. While a majority is correct, the checkers apply only a
//! fixed tolerance, no matter how wrong the other clocks are. If most clocks are wrong, cluster time gradually moves
//! toward them. Cluster time may jump forward only after a majority of the nodes have restarted and lost their time
//! estimate.

use std::collections::{BTreeMap, BTreeSet};

/// How long the previous clock error still applies after a clock is changed. A process can take up to a second to apply
/// the change, and timestamps taken before the change may still be in flight.
const SETTING_NS: u64 = 1_500_000_000;
/// The time that a restarted node needs to obtain cluster time from its peers. If a majority of the clocks become
/// skewed during this period, the node is assumed to have no estimate of cluster time.
const LEARNING_NS: u64 = 2_000_000_000;
/// The maximum slew rate: the fraction by which cluster time may run fast or slow while it converges on the nodes'
/// clocks.
const SLEW: f64 = 0.03;
/// The maximum allowed error in cluster time during clock faults, provided that a majority of the clocks are correct.
const TOLERANCE_MS: u64 = 50;
/// The tolerance for cluster time in runs without clock faults. Some error is expected, because clock samples are
/// accurate only to within half a round trip.
const RIGHT_MS: u64 = 25;

/// The clock offset and drift of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockError {
    /// The largest offset of the wall clock from real time, in milliseconds. Positive if the clock is ahead.
    pub error_ms: i64,
    /// The drift rate of all of the node's clocks, in parts per million. Positive if they run fast.
    pub drift_ppm: i64,
}

/// The clock errors of all nodes over the course of a run.
#[derive(Debug, Default)]
pub struct ClockErrors {
    /// The minimum cluster size. If it is unknown, the checkers conservatively assume that a single node with a skewed
    /// clock can form a majority.
    members: Option<u64>,
    spans: Vec<Span>,
    open: BTreeMap<String, (u64, ClockError)>,
    started: Vec<(u64, String)>,
    /// The time at which a majority of the clocks first became wrong.
    majority_ns: Option<u64>,
    /// The earliest point at which cluster time may have jumped because most clocks were wrong.
    lost_ns: Option<u64>,
    /// The furthest that a clock was ahead of or behind real time, in milliseconds. Both values are 0 unless a majority
    /// of the clocks were wrong.
    ahead_ms: u64,
    behind_ms: u64,
    /// The largest clock drift, as a fraction. Zero unless a majority of the clocks were wrong.
    drift: f64,
}

#[derive(Debug)]
struct Span {
    node: String,
    from_ns: u64,
    to_ns: u64,
    error: ClockError,
}

impl ClockErrors {
    /// Sets the minimum cluster size.
    pub fn set_members(&mut self, count: u64) {
        self.members = Some(count);
    }

    /// Records that the clock of `node` has the given error from `at_ns` onward.
    pub fn set(&mut self, node: &str, at_ns: u64, error: ClockError) {
        if let Some((from_ns, error)) = self.open.insert(node.to_owned(), (at_ns, error)) {
            self.push(node, from_ns, at_ns.saturating_add(SETTING_NS), error);
        }
    }

    /// Records that a node's process started.
    pub fn start(&mut self, node: &str, at_ns: u64) {
        self.started.push((at_ns, node.to_owned()));
    }

    /// Computes the error bounds. Call this after recording the last event.
    pub fn close(&mut self) {
        for (node, (from_ns, error)) in std::mem::take(&mut self.open) {
            self.push(&node, from_ns, u64::MAX, error);
        }
        self.majority_ns = self.find_majority();
        self.lost_ns = self.majority_ns.and_then(|from_ns| self.find_loss(from_ns));
        if self.majority_ns.is_some() {
            let errors = self.spans.iter().map(|span| span.error.error_ms);
            self.ahead_ms = errors.clone().max().unwrap_or(0).max(0).unsigned_abs();
            self.behind_ms = errors.min().unwrap_or(0).min(0).unsigned_abs();
            let drifts = self.spans.iter().map(|span| span.error.drift_ppm.unsigned_abs());
            self.drift = drifts.max().unwrap_or(0) as f64 / 1e6;
        }
    }

    fn push(&mut self, node: &str, from_ns: u64, to_ns: u64, error: ClockError) {
        if error != ClockError::default() {
            self.spans.push(Span { node: node.to_owned(), from_ns, to_ns, error });
        }
    }

    /// Returns how many clocks must be skewed before the correct clocks no longer form a majority.
    fn too_many(&self) -> usize {
        let members = self.members.unwrap_or(0);
        usize::try_from(members.saturating_sub(1) / 2 + 1).unwrap_or(usize::MAX)
    }

    fn find_majority(&self) -> Option<u64> {
        let mut beginnings: Vec<u64> = self.spans.iter().map(|span| span.from_ns).collect();
        beginnings.sort_unstable();
        beginnings.into_iter().find(|at_ns| {
            let wrong = self.spans.iter().filter(|span| span.from_ns <= *at_ns && *at_ns < span.to_ns);
            let wrong: BTreeSet<&str> = wrong.map(|span| span.node.as_str()).collect();
            wrong.len() >= self.too_many()
        })
    }

    /// Returns the earliest point at which the cluster may have lost track of the correct time.
    ///
    /// `majority_ns` is the point at which a majority of the clocks became incorrect. The correct time is lost only if
    /// a majority of the nodes also restart, either around that point or later.
    fn find_loss(&self, majority_ns: u64) -> Option<u64> {
        // A history that does not record the cluster size does not record restarts either, so assume the worst case.
        let members = self.members.filter(|members| *members > 0);
        let Some(members) = members else { return Some(majority_ns) };
        let mut again = BTreeSet::new();
        let counted = self.started.iter().filter(|(at_ns, _)| at_ns.saturating_add(LEARNING_NS) >= majority_ns);
        for (at_ns, node) in counted {
            again.insert(node.as_str());
            if again.len() as u64 > members / 2 {
                return Some((*at_ns).max(majority_ns));
            }
        }
        None
    }

    /// Returns the time at which a majority of the clocks first became wrong, if ever.
    pub fn majority_wrong_ns(&self) -> Option<u64> {
        self.majority_ns
    }

    /// Returns the earliest point at which cluster time may have jumped because a majority of the clocks were
    /// incorrect. Returns `None` if no such jump was possible.
    pub fn time_lost_ns(&self) -> Option<u64> {
        self.lost_ns
    }

    /// Returns the allowed error of cluster time while a majority of the clocks are correct, in milliseconds.
    pub fn tolerance_ms(&self) -> u64 {
        if self.spans.is_empty() { RIGHT_MS } else { TOLERANCE_MS }
    }

    /// Returns the minimum and maximum rates at which cluster time may advance relative to real time. These limits
    /// apply from the first time that a majority of the clocks are wrong.
    pub fn pace(&self) -> (f64, f64) {
        ((1.0 - SLEW) * (1.0 - self.drift), (1.0 + SLEW) * (1.0 + self.drift))
    }

    /// Returns how many milliseconds too short a delay could have been because of clock errors. `at_ns` is the time at
    /// which the delay ended.
    pub fn shortening_ms(&self, delay_ms: u64, at_ns: u64) -> u64 {
        let (_, fast) = self.pace();
        let slewed = if self.majority_ns.is_some_and(|from_ns| from_ns <= at_ns) { 1.0 - 1.0 / fast } else { 0.0 };
        // In the worst case, the delay began while cluster time was behind and ended while it was ahead.
        let jumped_ms = if self.is_lost(at_ns) { self.ahead_ms + self.behind_ms } else { 0 };
        self.tolerance_ms() + (delay_ms as f64 * slewed).ceil() as u64 + jumped_ms
    }

    /// Returns the maximum amount by which clock errors can lengthen a delay, in milliseconds. Delays get longer
    /// because cluster time slows down or pauses to correct itself when it is ahead.
    pub fn lengthening_ms(&self, delay_ms: u64) -> u64 {
        let (slow, _) = self.pace();
        let slewed = if self.majority_ns.is_some() { 1.0 / slow - 1.0 } else { 0.0 };
        let jumped_ms = if self.lost_ns.is_some() { self.ahead_ms } else { 0 };
        self.tolerance_ms() + (delay_ms as f64 * slewed).ceil() as u64 + jumped_ms
    }

    fn is_lost(&self, at_ns: u64) -> bool {
        self.lost_ns.is_some_and(|from_ns| from_ns <= at_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;
    const YEAR_MS: i64 = 365 * 86_400_000;

    fn wrong(error_ms: i64) -> ClockError {
        ClockError { error_ms, drift_ppm: 0 }
    }

    fn three_members() -> ClockErrors {
        let mut clocks = ClockErrors::default();
        clocks.set_members(3);
        clocks
    }

    #[test]
    fn a_wrong_minority_adds_no_tolerance() {
        let mut clocks = three_members();
        clocks.set("n1", SECOND_NS, wrong(10 * YEAR_MS));
        for node in ["n1", "n2", "n3"] {
            clocks.start(node, 2 * SECOND_NS);
        }
        // Correct the first clock before skewing the second, so that a majority of the clocks are always correct.
        clocks.set("n1", 3 * SECOND_NS, wrong(0));
        clocks.set("n2", 5 * SECOND_NS, wrong(-YEAR_MS));
        clocks.close();
        assert_eq!((clocks.majority_wrong_ns(), clocks.time_lost_ns()), (None, None));
        assert_eq!(clocks.shortening_ms(8000, 6 * SECOND_NS), TOLERANCE_MS);
        assert_eq!(clocks.lengthening_ms(8000), TOLERANCE_MS);
    }

    #[test]
    fn a_wrong_majority_only_changes_the_clock_rate() {
        let mut clocks = three_members();
        for node in ["n1", "n2", "n3"] {
            clocks.set(node, SECOND_NS, wrong(60_000));
        }
        clocks.start("n1", 2 * SECOND_NS);
        clocks.close();
        assert_eq!((clocks.majority_wrong_ns(), clocks.time_lost_ns()), (Some(SECOND_NS), None));
        assert_eq!(clocks.shortening_ms(1000, 500_000_000), TOLERANCE_MS);
        assert_eq!(clocks.shortening_ms(1000, 2 * SECOND_NS), TOLERANCE_MS + 30);
    }

    #[test]
    fn time_may_jump_when_a_wrong_majority_restarts() {
        let mut clocks = three_members();
        clocks.set("n1", SECOND_NS, wrong(60_000));
        clocks.set("n2", SECOND_NS, wrong(-700));
        clocks.start("n1", 2 * SECOND_NS);
        clocks.start("n3", 4 * SECOND_NS);
        clocks.close();
        assert_eq!(clocks.time_lost_ns(), Some(4 * SECOND_NS));
        assert_eq!(clocks.shortening_ms(0, 3 * SECOND_NS), TOLERANCE_MS);
        assert_eq!(clocks.shortening_ms(0, 4 * SECOND_NS), TOLERANCE_MS + 60_700);
        assert_eq!(clocks.lengthening_ms(0), TOLERANCE_MS + 60_000);
    }

    #[test]
    fn correct_clocks_get_less_tolerance() {
        let mut clocks = three_members();
        clocks.close();
        assert_eq!(clocks.shortening_ms(60_000, u64::MAX), RIGHT_MS);
    }
}
