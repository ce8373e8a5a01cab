//! Invariant 12: cluster time matches real time while a majority of the clocks are correct. Otherwise, cluster time may
//! run fast or slow, but only within the slew limit.
//!
//! This invariant limits how early or late a message can be delivered because of clock errors.

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{Facts, Reading};
use crate::history::History;

/// The maximum number of violations to report. A single wrong clock can cause thousands.
const REPORTED_MAX: usize = 10;

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut violations = off(facts);
    violations.truncate(REPORTED_MAX);
    if facts.clocks.majority_wrong_ns().is_some() {
        violations.extend(wrong_rate(facts));
    }
    violations
}

fn violation(facts: &Facts<'_>, readings: &[&Reading], reason: String) -> Violation {
    let events = readings.iter().map(|reading| facts.calls[reading.call].index).collect();
    Violation { invariant: Invariant::Clock, messages: Vec::new(), events, reason }
}

/// Formats a cluster time reading and the interval in which it was taken.
fn describe(reading: &Reading) -> String {
    format!(
        "cluster time was {} between {} and {}",
        reading.cluster_ms,
        seconds(reading.from_ns),
        seconds(reading.to_ns)
    )
}

/// Reports cluster timestamps that deviate from real time. Checking stops at the first point where a majority of the
/// clocks are wrong.
fn off(facts: &Facts<'_>) -> Vec<Violation> {
    let right_until_ns = facts.clocks.majority_wrong_ns().unwrap_or(u64::MAX);
    let tolerance_ms = facts.clocks.tolerance_ms() as f64;
    let right = facts.machine.readings.iter().filter(|reading| reading.to_ns <= right_until_ns);
    let off = right.filter_map(|reading| {
        let cluster_ms = reading.cluster_ms as f64;
        let behind_ms = facts.time_of_day_ms(reading.from_ns)? - cluster_ms;
        let ahead_ms = cluster_ms - facts.time_of_day_ms(reading.to_ns)?;
        let (off_ms, direction) = if behind_ms > ahead_ms { (behind_ms, "behind") } else { (ahead_ms, "ahead of") };
        let is_off = off_ms > tolerance_ms;
        is_off.then(|| {
            violation(facts, &[reading], format!("{}: {off_ms:.0} ms {direction} the true time", describe(reading)))
        })
    });
    off.collect()
}

/// Finds an interval in which cluster time ran too fast or too slow. The search stops at the first point where cluster
/// time was allowed to jump.
fn wrong_rate(facts: &Facts<'_>) -> Option<Violation> {
    let lost_ns = facts.clocks.time_lost_ns().unwrap_or(u64::MAX);
    let mut ended: Vec<&Reading> = facts.machine.readings.iter().filter(|reading| reading.to_ns < lost_ns).collect();
    ended.sort_by_key(|reading| reading.to_ns);
    let mut started = ended.clone();
    started.sort_by_key(|reading| reading.from_ns);
    let tolerance_ms = facts.clocks.tolerance_ms() as f64;
    let (slowest, fastest) = facts.clocks.pace();
    // Extrapolate each timestamp back to the start of the run at the fastest allowed rate. If a later timestamp yields
    // a higher value than an earlier one, cluster time ran too fast. Among the timestamps that may have been taken
    // earlier, only the one with the lowest extrapolated value needs to be compared.
    let fast = |reading: &Reading, at_ns: u64| reading.cluster_ms as f64 - at_ns as f64 / 1e6 * fastest;
    let mut least: Option<&Reading> = None;
    let mut coming = started.iter().peekable();
    for reading in &ended {
        while let Some(next) = coming.next_if(|next| next.from_ns <= reading.to_ns) {
            if next.from_ns > 0 && least.is_none_or(|least| fast(next, next.from_ns) < fast(least, least.from_ns)) {
                least = Some(next);
            }
        }
        if let Some(first) = least
            && fast(reading, reading.to_ns) > fast(first, first.from_ns) + tolerance_ms
        {
            let reason = format!("too fast: {}, and {}", describe(first), describe(reading));
            return Some(violation(facts, &[first, reading], reason));
        }
    }
    let slow = |reading: &Reading, at_ns: u64| reading.cluster_ms as f64 - at_ns as f64 / 1e6 * slowest;
    let mut most: Option<&Reading> = None;
    let mut coming = ended.iter().peekable();
    for reading in started.iter().filter(|reading| reading.from_ns > 0) {
        while let Some(next) = coming.next_if(|next| next.to_ns <= reading.from_ns) {
            if most.is_none_or(|most| slow(next, next.to_ns) > slow(most, most.to_ns)) {
                most = Some(next);
            }
        }
        if let Some(first) = most
            && slow(reading, reading.from_ns) < slow(first, first.to_ns) - tolerance_ms
        {
            let reason = format!("too slow: {}, and {}", describe(first), describe(reading));
            return Some(violation(facts, &[first, reading], reason));
        }
    }
    None
}
