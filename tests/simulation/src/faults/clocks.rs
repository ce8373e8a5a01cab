//! Clock faults. A minority of the clocks can be wrong by any amount. Faults that affect a majority are more limited,
//! so that the results of the run can still be verified.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::fault::{Fault, Planned, shuffled};

/// The minimum clock error, in milliseconds.
pub(super) const LEAST_MS: f64 = 1.0;
/// The minimum clock error, in milliseconds, to inject in runs with network delays or unreachable nodes.
///
/// A smaller error might go unreported. Nodes cannot detect an error of less than one network round trip. Also, a clock
/// that is off by less than half a second is overruled by the majority but is not marked as faulty.
pub(super) const CLEAR_MS: f64 = 1000.0;
/// The maximum clock error: ten years.
const MOST_MS: f64 = 10.0 * 365.0 * 86_400_000.0;
/// The largest jump that is applied to all clocks at the same time, in milliseconds.
const STEP_MS_MAX: i64 = 60_000;
/// The maximum drift, in milliseconds per second.
pub(super) const DRIFT_MS_MAX: i64 = 50;
/// The maximum clock drift in runs with unreachable nodes, in milliseconds per second. These runs need a lower limit
/// than usual, because a change in the leader's drift can go undetected.
pub(super) const UNSEEN_DRIFT_MS: i64 = 5;

/// The limits on clock faults in a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// The minimum clock error, in milliseconds.
    pub least_ms: f64,
    /// The maximum drift, in milliseconds per second.
    pub drift_ms_max: i64,
}

/// Plans the clock faults for a run. See [`super::plan`] for the parameters.
pub(super) fn plan(random: &mut StdRng, nodes: u64, members: u64, extent: Extent, duration: Duration) -> Vec<Planned> {
    let ids = shuffled(random, nodes);
    let minority = members.saturating_sub(1) / 2;
    match random.random_range(0..10) {
        0..2 => Vec::new(),
        // Only a fixed minority of nodes get clock faults, so a majority of the clocks are always correct.
        2..7 => {
            let wrong = random.random_range(0..=minority).max(minority.min(1)) as usize;
            ids.into_iter().take(wrong).flat_map(|node| one(random, node, extent, duration)).collect()
        }
        // A faulty time source gives all clocks the same error.
        7..9 => {
            let (from, to) = span(random, duration);
            let jump_ms = random.random_range(1..=STEP_MS_MAX) * sign(random);
            let drift_ms = drift_ms(random, extent);
            let clock = |node| Planned { from, to, fault: Fault::Clock { node, jump_ms, drift_ms } };
            ids.into_iter().map(clock).collect()
        }
        // A majority of the clocks are wrong, each by a different amount, so the true time cannot be determined.
        _ => {
            let wrong = random.random_range(nodes / 2 + 1..=nodes) as usize;
            let (from, to) = span(random, duration);
            // A cluster does not start until its clocks agree, and faults heal only once the workload has started.
            let from = from.max(Duration::from_millis(1));
            let mut clock = |node| {
                let jump_ms = error_ms(random, CLEAR_MS, MOST_MS);
                let drift_ms = drift_ms(random, extent);
                Planned { from, to, fault: Fault::Clock { node, jump_ms, drift_ms } }
            };
            ids.into_iter().take(wrong).map(&mut clock).collect()
        }
    }
}

/// Plans one or two clock faults for `node`.
fn one(random: &mut StdRng, node: u64, extent: Extent, duration: Duration) -> Vec<Planned> {
    let mut plan = Vec::new();
    let (mut from, mut to) = span(random, duration);
    for _ in 0..random.random_range(1..=2) {
        let jump_ms = error_ms(random, extent.least_ms, MOST_MS);
        let drift_ms = drift_ms(random, extent);
        plan.push(Planned { from, to, fault: Fault::Clock { node, jump_ms, drift_ms } });
        from = to + Duration::from_millis(random.random_range(1..500));
        to = (from + length(random)).min(duration);
        if from >= to {
            break;
        }
    }
    plan
}

/// Returns random start and end times for a fault. Some faults are present from the start of the run.
fn span(random: &mut StdRng, duration: Duration) -> (Duration, Duration) {
    let from = if random.random_bool(0.3) { 0.0 } else { random.random_range(0.05..0.8) };
    let from = duration.mul_f64(from);
    (from, (from + length(random)).min(duration))
}

/// Returns a random drift rate, which is zero half of the time.
fn drift_ms(random: &mut StdRng, extent: Extent) -> i64 {
    let most_ms = extent.drift_ms_max;
    if random.random_bool(0.5) { random.random_range(-most_ms..=most_ms) } else { 0 }
}

fn length(random: &mut StdRng) -> Duration {
    Duration::from_millis(random.random_range(50..2500))
}

/// Returns a random positive or negative clock error whose magnitude is log-uniformly distributed.
fn error_ms(random: &mut StdRng, least_ms: f64, most_ms: f64) -> i64 {
    let magnitude_ms = random.random_range(least_ms.ln()..most_ms.ln()).exp();
    magnitude_ms as i64 * sign(random)
}

fn sign(random: &mut StdRng) -> i64 {
    if random.random_bool(0.5) { 1 } else { -1 }
}
