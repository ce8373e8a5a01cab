//! Invariant 9: a schedule fires once for each due time, and handles missed due times according to its misfire policy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::invariant::{Invariant, Violation};
use crate::facts::Facts;
use crate::history::{ClusterEvent, History, ScheduleFacts, Value};

/// The maximum number of consecutive skipped due times to check individually.
const SKIPPED_MAX: i64 = 1000;
/// The time allowed for the nodes to notice that they are below their watermarks again.
const WATERMARK_CLEARED_NS: u64 = 2_000_000_000;

pub(super) fn check(history: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut fired: BTreeMap<u64, BTreeMap<i64, BTreeSet<u64>>> = BTreeMap::new();
    let mut unread = BTreeSet::new();
    for ((_, sequence), copy) in &facts.copies {
        let Some(message) = copy.message.filter(|message| !facts.messages.contains_key(message)) else { continue };
        // The checker infers schedule firings from deliveries, so its list of firings is incomplete if any message was
        // never delivered.
        if copy.leases.is_empty() && copy.died.is_none() {
            unread.insert(message);
        }
        if copy.died.is_some() {
            continue;
        }
        for due_ms in copy.leases.values().filter_map(|lease| lease.delivered.schedule_due_ms) {
            fired.entry(message).or_default().entry(due_ms).or_default().insert(*sequence);
        }
    }
    let mut violations = Vec::new();
    let watermarks = watermarks_ms(history, facts);
    for (schedule, counted) in &facts.schedules {
        let empty = BTreeMap::new();
        let fired = fired.get(&schedule.message).unwrap_or(&empty);
        violations.extend(twice(schedule, fired));
        if facts.is_read(&schedule.queue) && !unread.contains(&schedule.message) {
            violations.extend(missing(facts, schedule, fired, &watermarks));
            violations.extend(counted.filter(|counted| *counted != fired.len() as u64).map(|counted| {
                violation(schedule, format!("reported {counted} firings, but {} were delivered", fired.len()))
            }));
        }
    }
    violations
}

/// Returns the periods of cluster time in which a watermark may have stopped schedules, although other timers fired.
fn watermarks_ms(history: &History, facts: &Facts<'_>) -> Vec<RangeInclusive<i64>> {
    let mut periods = Vec::new();
    let mut reached_ms = None;
    for event in &history.events {
        match event.value {
            Value::ClusterEvent(ClusterEvent::Watermark { is_reached: true }) => {
                reached_ms = Some(facts.machine.earliest_ms(event.time_ns));
            }
            Value::ClusterEvent(ClusterEvent::Watermark { is_reached: false }) => {
                let cleared_ms = facts.machine.latest_ms(event.time_ns + WATERMARK_CLEARED_NS);
                periods.extend(reached_ms.take().map(|reached_ms| reached_ms..=cleared_ms));
            }
            _ => {}
        }
    }
    periods
}

fn violation(schedule: &ScheduleFacts, reason: String) -> Violation {
    Violation {
        invariant: Invariant::Schedules,
        messages: vec![schedule.message],
        events: Vec::new(),
        reason: format!("schedule {}: {reason}", schedule.schedule),
    }
}

fn twice(schedule: &ScheduleFacts, fired: &BTreeMap<i64, BTreeSet<u64>>) -> Vec<Violation> {
    let twice = fired.iter().filter(|(_, sequences)| sequences.len() > 1);
    twice
        .map(|(due_ms, sequences)| violation(schedule, format!("fired more than once for {due_ms}: {sequences:?}")))
        .collect()
}

/// Reports gaps in a schedule's sequence of firings, and firings that are not aligned with the schedule's interval.
fn missing(
    facts: &Facts<'_>,
    schedule: &ScheduleFacts,
    fired: &BTreeMap<i64, BTreeSet<u64>>,
    watermarks: &[RangeInclusive<i64>],
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let every_ms = i64::try_from(schedule.every_ms.max(1)).unwrap_or(i64::MAX);
    let due: Vec<i64> = fired.keys().copied().collect();
    for pair in due.windows(2) {
        if (pair[1] - pair[0]) % every_ms != 0 {
            violations
                .push(violation(schedule, format!("due times {} and {} do not match the interval", pair[0], pair[1])));
            continue;
        }
        // After a jump in cluster time, the number of missed firings may exceed the schedule's catch-up limit.
        let skipped = (pair[1] - pair[0]) / every_ms - 1;
        if skipped > SKIPPED_MAX {
            if facts.clocks.time_lost_ns().is_none() {
                violations.push(violation(schedule, format!("skipped {skipped} due times after {}", pair[0])));
            }
            continue;
        }
        let mut skipped_ms = pair[0] + every_ms;
        while skipped_ms < pair[1] {
            let made_up_for = schedule.misfires_max > 0 && facts.clocks.time_lost_ns().is_none();
            let may_have_waited = watermarks.iter().any(|period| period.contains(&skipped_ms));
            if made_up_for || !may_have_waited && was_on_time(facts, schedule, skipped_ms) {
                violations.push(violation(schedule, format!("did not fire for due time {skipped_ms}")));
            }
            skipped_ms += every_ms;
        }
    }
    violations
}

/// Returns `true` if the history proves that the occurrence due at `due_ms` was processed within the misfire threshold.
/// The timers of a partition fire in due-time order, so it is enough to find a message in the schedule's partition that
/// was due after `due_ms` and was leased before the threshold passed.
fn was_on_time(facts: &Facts<'_>, schedule: &ScheduleFacts, due_ms: i64) -> bool {
    let missed_ms = due_ms.saturating_add_unsigned(schedule.misfire_after_ms);
    let released = &facts.machine.released;
    let later = released.partition_point(|(ready_ms, ..)| *ready_ms <= due_ms);
    let later = released[later..].iter().take_while(|(ready_ms, ..)| *ready_ms < missed_ms);
    let partition = facts.partition_of_id(&schedule.schedule);
    later.into_iter().any(|(_, leased_ms, of)| *of == partition && *leased_ms < missed_ms)
}
