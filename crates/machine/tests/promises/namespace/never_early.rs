//! No job is delivered before the time that its publisher, a reschedule or a nack has set.

use std::collections::BTreeMap;

use super::scenario::{DEAD, Verb, Verdict};
use super::trace::{Event, Message, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut by_job: Vec<u64> = trace.jobs.iter().map(|it| it.at_ms + it.job.delay_ms).collect();
    let mut by_copy = BTreeMap::new();
    for (before, step) in trace.transitions() {
        for old in &before.messages {
            let new = step.find_copy(old.copy);
            let claimed = trace.claimed(step, old);
            let earliest_ms = match (&step.event, claimed) {
                (Event::Settled(sequence, Verdict::Fail(delay_ms) | Verdict::Snooze(delay_ms)), _)
                    if *sequence == old.sequence =>
                {
                    step.sent_ms + delay_ms
                }
                (Event::Mutated(..), Some(Verb::Reschedule(delay_ms))) => step.sent_ms + delay_ms,
                // A batch does not say which of the selected messages it has reached.
                (Event::Batch { started_ms, .. }, Some(Verb::Reschedule(delay_ms))) if new != Some(old) => {
                    started_ms + delay_ms
                }
                // A retry is a request to run a failed job now.
                (_, Some(Verb::Retry)) if new != Some(old) => 0,
                _ => continue,
            };
            if old.is_held() {
                by_job[old.job] = earliest_ms;
            } else {
                by_copy.insert(old.copy, earliest_ms);
            }
        }
        // A job that has failed or expired no longer waits for its time.
        let is_moved = step.request().is_some_and(|it| it.verb == Verb::Move(DEAD));
        let is_new_letter = |it: &Message| it.queue == DEAD && !is_moved && before.find(it.sequence).is_none();
        by_copy.extend(step.messages.iter().filter(|it| it.has_failed() || is_new_letter(it)).map(|it| (it.copy, 0)));
        for it in &step.deliveries {
            let earliest_ms = by_copy.get(&it.copy).unwrap_or(&by_job[it.job]);
            ensure!(step, step.now_ms >= *earliest_ms, "{it:?} was delivered before {earliest_ms}");
        }
    }
    Ok(())
}
