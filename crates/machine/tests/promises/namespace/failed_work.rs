//! A failed job stays until a request names it, or until it exceeds a retention or size limit that an operator has set.
//! Only a retry revives it.

use std::collections::BTreeMap;

use dwell_machine::MessageState;
use dwell_machine::limits::FAILED_RETENTION_MS_DEFAULT;

use super::removal::{self, Removal};
use super::scenario::{DEAD, Target, Verb, Verdict};
use super::trace::{Event, Message, Step, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    // The time at which each failed message has failed, and the retention period that was last set for it.
    let mut failures: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let mut acknowledged: Vec<&Message> = Vec::new();
    for (before, step) in trace.transitions() {
        failures.retain(|sequence, _| before.find(*sequence).is_some_and(|it| it.state == MessageState::Failed));
        for old in before.messages.iter().filter(|it| it.has_failed()) {
            let (failed_at_ms, retention_ms) =
                failures.entry(old.sequence).or_insert((before.now_ms, FAILED_RETENTION_MS_DEFAULT));
            let settings = [before, step].map(|it| it.declared.queues.get(old.queue).and_then(|it| it.failed));
            let explicit_ms = settings.iter().flatten().map(|it| it.retention_ms).rfind(|it| *it > 0);
            *retention_ms = explicit_ms.unwrap_or(*retention_ms);
            if let Some(new) = step.find_copy(old.copy) {
                let is_routed = old.state == MessageState::Retained && new.queue == DEAD;
                let is_kept = new.sequence == old.sequence && new.state == old.state || is_routed;
                ensure!(step, is_kept || trace.claimed(step, old) == Some(Verb::Retry), "{old:?} was revived");
                continue;
            }
            let reason = removal::reason(trace, step, old);
            let is_too_old = step.now_ms >= *failed_at_ms + *retention_ms;
            let is_too_much = settings[1].is_some_and(|it| it.bytes_max > 0)
                && before.shown_in(old.queue).any(|it| it.has_failed() && trace.job(it).is_heavy);
            let is_limited = old.state == MessageState::Failed && (is_too_old || is_too_much);
            ensure!(step, reason.is_some() || is_limited, "{old:?} was dropped");
            if reason == Some(Removal::Recalled) {
                check_recall_by_id(trace, before, step, old, &acknowledged)?;
            }
        }
        if let Event::Settled(sequence, Verdict::Ack) = step.event {
            acknowledged.extend(before.find(sequence));
        }
        if let Event::Deleted { queue, .. } = step.event {
            acknowledged.retain(|it| it.queue != queue);
        }
    }
    Ok(())
}

/// Checks that a failed message has not answered for an ID that was used again, unless that job has failed too.
fn check_recall_by_id(trace: &Trace, before: &Step, step: &Step, old: &Message, acknowledged: &[&Message]) -> Checked {
    if old.state.is_parked() && !old.is_held() && step.request().is_some_and(|it| matches!(it.target, Target::Id(_))) {
        let mut others = before.messages.iter().filter(|it| !it.state.is_parked()).chain(acknowledged.iter().copied());
        let newer =
            others.find(|it| it.is_shown_in(old.queue) && trace.share_id(it, old) && it.sequence > old.sequence);
        ensure!(step, newer.is_none(), "{old:?} was recalled instead of {newer:?}");
    }
    Ok(())
}
