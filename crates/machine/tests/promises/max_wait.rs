//! Updates cannot postpone a job by more than `max_wait`, counted from its arrival or its first update since it last ran.

use std::collections::BTreeMap;

use dwell_machine::ConflictAction;

use super::trace::{Checked, Message, Step, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut since_ms = BTreeMap::new();
    for (before, step) in trace.transitions() {
        let arrivals =
            step.messages.iter().filter(|it| before.find(it.sequence).is_none_or(|old| old.place != it.place));
        since_ms.extend(arrivals.map(|it| (it.sequence, step.now_ms)));
        if let Some(((sequence, result), job)) = step.conflict().zip(step.published)
            && let Some(new) = step.find(sequence).filter(|it| it.is_waiting())
        {
            ensure!(step, new.due_ms == result.due_at_ms, "the reply misstates the due time of {new:?}");
            let waiting = before.messages.iter().filter(|it| it.shares_id(new) && it.place == new.place);
            let old = waiting.filter(|it| it.is_waiting()).max_by_key(|it| is_current(trace, step, it));
            let first_ms = old.and_then(|it| since_ms.get(&it.sequence).copied()).unwrap_or(step.now_ms);
            if let max_wait_ms @ 1.. = trace.jobs[job].max_wait_ms {
                let latest_ms = (first_ms + max_wait_ms).max(old.map_or(0, |it| it.due_ms)).max(step.now_ms);
                ensure!(step, new.due_ms <= latest_ms, "{new:?} was postponed beyond {latest_ms}");
            }
            if old != Some(new) {
                since_ms.insert(sequence, first_ms);
            }
        }
        since_ms.retain(|sequence, _| step.find(*sequence).is_some_and(|it| it.is_waiting()));
    }
    Ok(())
}

/// Returns whether an update prefers a waiting message to those with its ID that expire before they can run.
fn is_current(trace: &Trace, step: &Step, message: &Message) -> bool {
    let expires_first = message.is_expired(message.due_ms.max(step.now_ms));
    let action = trace.jobs[message.job].action;
    !expires_first || matches!(action, Some(ConflictAction::Replace | ConflictAction::ReplaceBody))
}
