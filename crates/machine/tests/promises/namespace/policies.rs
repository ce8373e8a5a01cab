//! A confirmed policy limits every matching queue, even one that is declared later, until it is deleted.

use dwell_machine::MessageState;

use super::scenario::Rules;
use super::trace::{Event, Receipt, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for (before, step) in trace.transitions() {
        for it in step.messages.iter().filter(|it| it.state == MessageState::Failed) {
            let is_new = before.find(it.sequence).is_none_or(|old| old.state != MessageState::Failed);
            ensure!(step, !is_new || !step.declared.rules(it.queue).dead_letters, "{it:?} was not dead-lettered");
        }
        let Event::Published(number, receipt) = step.event else { continue };
        let job = trace.jobs[number].job;
        let Rules { message_ttl_ms, messages_max, .. } = step.declared.rules(job.queue);
        let stored = before.messages.iter().filter(|it| it.queue == job.queue && it.state != MessageState::Failed);
        let is_full = messages_max > 0 && stored.count() as u64 >= messages_max;
        ensure!(step, is_full || receipt != Receipt::Rejected, "job {number} was rejected below the limit");
        let Some(new) = step.messages.iter().find(|it| it.job == number) else { continue };
        // A replacement needs no room.
        ensure!(step, !is_full || job.action.is_some(), "{new:?} exceeds the limit of {messages_max}");
        let limits = [(message_ttl_ms, new.due_ms), (job.ttl_ms, new.due_ms), (job.expires_in_ms, step.now_ms)];
        let ends =
            limits.into_iter().filter(|it| it.0 > 0).map(|(limit_ms, from_ms)| from_ms.max(step.now_ms) + limit_ms);
        let expires_ms = ends.min().unwrap_or(0);
        ensure!(step, new.expires_ms == expires_ms, "{new:?} does not expire at {expires_ms}");
    }
    Ok(())
}
