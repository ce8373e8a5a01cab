//! No job starts before the time that a client has asked for.

use std::collections::BTreeMap;

use dwell_machine::{ConflictAction, ConflictOutcome, Mutation};

use super::trace::{Checked, Message, Place, Step, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut earliest_ms = BTreeMap::new();
    for (before, step) in trace.transitions() {
        // A job that has failed or was dead-lettered starts again.
        for old in before.messages.iter().filter(|it| it.place == Place::Wait || it.state.is_parked()) {
            earliest_ms.remove(&old.job);
        }
        for old in before.messages.iter().filter(|it| !step.messages.contains(it)) {
            if let Some(Mutation::Reschedule(to)) = step.mutation_of(old) {
                earliest_ms.insert(old.job, step.now_ms + to.delay_ms);
            }
        }
        // Such a job passes its due time on when it arrives from elsewhere.
        let moves_others = |it: &&Message| trace.jobs[it.job].action == Some(ConflictAction::ReplaceDueTime);
        for old in
            before.messages.iter().filter(|it| it.place != Place::Queue || it.state.is_parked()).filter(moves_others)
        {
            earliest_ms.retain(|job, _| step.has_job(old.job) || trace.jobs[*job].id != old.id);
        }
        if let Some(job) = step
            .published
            .map(|job| trace.jobs[job])
            .filter(|it| it.via_exchange && it.action == Some(ConflictAction::ReplaceDueTime))
        {
            earliest_ms.retain(|other, _| {
                step.conflict().is_some_and(|it| it.1.due_at_ms > step.now_ms) || trace.jobs[*other].id != job.id
            });
        }
        earliest_ms.extend(requested(trace, before, step));
        for start in &step.starts {
            let due_ms = start.due_ms.max(earliest_ms.get(&start.job).copied().unwrap_or(0));
            ensure!(step, due_ms <= step.now_ms, "{start:?} started before {due_ms}");
        }
    }
    Ok(())
}

/// Returns the job that a publish or a nack has delayed, and its earliest start.
fn requested(trace: &Trace, before: &Step, step: &Step) -> Option<(usize, u64)> {
    let settings = &step.view.settings;
    if let Some((sequence, nack)) = step.nacked() {
        let backoff = settings.backoff.as_ref().filter(|_| nack.delay_ms == 0 && !nack.skip_attempt_count);
        let delay_ms = backoff.map_or(nack.delay_ms, |it| it.base_ms * u64::from(100 - it.jitter_percent) / 100);
        return Some((step.find(sequence)?.job, step.now_ms + delay_ms));
    }
    let number = step.published?;
    let job = &trace.jobs[step.published?];
    let due_ms =
        step.now_ms + if job.delay_ms > 0 || job.via_exchange { job.delay_ms } else { settings.default_delay_ms };
    let Some((sequence, result)) = step.conflict() else { return Some((number, due_ms)) };
    let due_ms = if result.capped && job.max_wait_ms > 0 { result.due_at_ms } else { due_ms };
    match result.outcome() {
        ConflictOutcome::Rescheduled => Some((before.find(sequence)?.job, due_ms)),
        ConflictOutcome::Replaced if job.action == Some(ConflictAction::ReplaceBody) => Some((
            number,
            before.messages.iter().filter(|it| it.id == job.id && it.is_waiting()).map(|it| it.due_ms).min()?,
        )),
        _ => Some((number, due_ms)),
    }
}
