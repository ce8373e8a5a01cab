//! If a message may start and a handler is free, it starts.

use dwell_machine::MessageState;

use super::eligibility::Eligibility;
use super::trace::{Checked, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut eligibility = Eligibility::default();
    for (before, step) in trace.transitions() {
        eligibility.observe(before, step);
        if !step.is_settled {
            continue;
        }
        let overdue = step.messages.iter().find(|it| it.state == MessageState::Scheduled && it.due_ms <= step.now_ms);
        ensure!(step, overdue.is_none(), "no tick will release {overdue:?}");
        // Clients cannot see which consumer is the active or the drained one.
        let needed = if step.view.settings.single_active_consumer { step.view.consumers.max(1) as usize } else { 1 };
        let idle = step.free_workers.iter().filter(|held| held.is_empty()).count();
        let free =
            step.free_workers.iter().filter(|held| !matches!(held[..], [one] if eligibility.suspects.contains(&one)));
        let free = free.count().saturating_sub(step.view.is_draining.into()).max(idle);
        if free >= needed && eligibility.queue_allows(step) {
            for message in step.queued().filter(|it| eligibility.group_allows(step, it)) {
                let is_excused = idle < needed && eligibility.may_be_isolated(step, message);
                ensure!(step, is_excused, "a handler is free for {message:?}");
            }
        }
    }
    Ok(())
}
