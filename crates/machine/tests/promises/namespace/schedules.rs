//! A schedule fires each of its due times once, never early, and not while it is paused or deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::scenario::{A, ScheduleChange};
use super::simulation::due_times;
use super::trace::{Event, Trace};
use crate::promises::trace::{Checked, ensure};

/// The longest pause between the attempts of a firing that its queue has not accepted.
const RETRY_MS_MAX: u64 = 30_000;

pub fn check(trace: &Trace) -> Checked {
    let mut declared = Vec::new();
    let mut is_paused = false;
    let mut changed_ms = 0;
    // The due times that may fire, and those of them that must fire on time.
    let mut allowed = BTreeSet::new();
    let mut required = BTreeSet::new();
    let mut copies = BTreeMap::new();
    let mut obstructed_until_ms = 0;
    for step in &trace.steps {
        if let Event::Scheduled(change) = step.event {
            changed_ms = step.now_ms;
            match change {
                ScheduleChange::Declare(interval_ms) => declared = due_times(step.now_ms, interval_ms).into(),
                ScheduleChange::Pause => is_paused = true,
                ScheduleChange::Resume => is_paused = false,
                ScheduleChange::Delete => (declared, is_paused) = Default::default(),
            }
            // Times that are already due still fire, unless the schedule has stopped.
            let is_active = !is_paused && !declared.is_empty();
            for times in [&mut allowed, &mut required] {
                times.retain(|due_ms| is_active && *due_ms <= step.now_ms);
                times.extend(declared.iter().copied().filter(|due_ms| is_active && *due_ms > step.now_ms));
            }
        }
        for it in step.messages.iter().filter(|it| trace.jobs[it.job].is_firing) {
            let due_ms = trace.jobs[it.job].at_ms;
            if copies.insert(it.copy, due_ms).is_none() {
                ensure!(step, due_ms <= step.now_ms && allowed.remove(&due_ms), "the schedule has fired for {due_ms}");
                required.remove(&due_ms);
            }
        }
        let may_reject = !step.declared.queues.contains_key(A) || step.declared.rules(A).messages_max > 0;
        if may_reject && allowed.first().is_some_and(|due_ms| *due_ms <= step.now_ms) {
            obstructed_until_ms = step.now_ms + RETRY_MS_MAX;
        }
        required.retain(|due_ms| *due_ms > step.now_ms.min(obstructed_until_ms));
        // A replaced schedule catches up in the next millisecond.
        let is_caught_up = step.is_settled && step.now_ms > changed_ms;
        let missed = required.first().filter(|due_ms| **due_ms <= step.now_ms && is_caught_up);
        ensure!(step, missed.is_none(), "the schedule has not fired for {missed:?}");
    }
    Ok(())
}
