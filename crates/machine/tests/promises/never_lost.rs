//! A job disappears only if a client has asked for that, or if the settings allow it and the history records it.

use dwell_machine::*;

use super::trace::{Checked, Place, Step, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut accepted = Vec::new();
    for (before, step) in trace.transitions() {
        accepted.extend(step.published);
        for number in before.messages.iter().map(|it| it.job).chain(step.published).filter(|it| !step.has_job(*it)) {
            let job = &trace.jobs[number];
            let old = before.messages.iter().find(|it| it.job == number);
            let is_requested = old.is_some_and(|it| {
                step.acked() == Some(it.sequence) || matches!(step.mutation_of(it), Some(Mutation::Recall(_)))
            });
            let yields_to = |other: usize| match job.action {
                // An older body is better than one that expires before it can run.
                _ if old.is_some_and(|it| it.place != Place::Wait && it.is_expired(it.due_ms.max(step.now_ms))) => {
                    !job.id.is_empty()
                }
                None => other > number && trace.jobs[other].action.is_some(),
                Some(_) => other > number || !job.replaces_body() && before.has_job(other),
            };
            let is_replaced =
                accepted.iter().any(|&other| other != number && trace.jobs[other].id == job.id && yields_to(other));
            // A message that arrives and leaves in one step is never seen, so its sequence number is unknown.
            let unseen = (before.last_sequence + 1..=step.last_sequence).filter(|it| step.find(*it).is_none());
            let mut events =
                old.map(|it| it.sequence).into_iter().chain(unseen).flat_map(|it| trace.events_at(it, step.now_ms));
            let may_expire = old.is_none_or(|it| {
                it.is_expired(step.now_ms)
                    || matches!(step.mutation_of(it), Some(Mutation::ExpireNow(_)))
                    || it.place == Place::Exchange && it.state.is_parked() && job.expires_in_ms > 0
            });
            let is_recorded = events.any(|event| allows_removal(step, event, may_expire));
            ensure!(step, is_requested || is_replaced || is_recorded, "job {number} was lost: {old:?}");
        }
    }
    Ok(())
}

fn allows_removal(step: &Step, event: &HistoryEvent, may_expire: bool) -> bool {
    use HistoryEventKind::*;
    let settings = &step.view.settings;
    match (event.disposition(), event.kind()) {
        (Disposition::Lost, _) => {
            settings.amqp.is_some() || settings.dead_letter_strategy() == DeadLetterStrategy::AtMostOnce
        }
        (Disposition::None, Expired) => may_expire,
        (Disposition::None, Evicted) => settings.messages_max + settings.bytes_max + settings.ready_bytes_max > 0,
        (Disposition::None, Rejected | Exhausted) => settings.failed.map_or(settings.amqp.is_some(), |it| it.discard),
        (Disposition::None, Dropped) => settings.failed.is_some_and(|it| it.retention_ms + it.bytes_max > 0),
        _ => false,
    }
}
