//! A recall that says `done` means that no handler is running or will run.

use std::collections::BTreeSet;

use dwell_machine::{Command, Mutation, MutationOutcome, Reply};

use super::trace::{Checked, Message, Place, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    // `open` holds the jobs that a recall by ID answers for. After an ack or a recall, the ID names a new piece of work.
    let mut open = BTreeSet::new();
    let mut recalled = BTreeSet::new();
    let mut is_bound = true;
    for (before, step) in trace.transitions() {
        is_bound = matches!(step.command, Command::Bind(_)) || is_bound && !matches!(step.command, Command::Unbind(_));
        open.extend(step.published);
        let selected = before.messages.iter().filter(|it| matches!(step.mutation_of(it), Some(Mutation::Recall(_))));
        // A failed job no longer answers for an ID that has been used again.
        let is_outdated = |it: &Message| {
            it.state.is_parked()
                && it.place == Place::Queue
                && step.recalled_id().is_some()
                && trace.steps[..step.index]
                    .iter()
                    .flat_map(|it| &it.messages)
                    .any(|other| other.shares_id(it) && other.sequence > it.sequence)
        };
        let left = selected
            .clone()
            .filter(|it| !is_outdated(it))
            .filter(|it| step.has_job(it.job) && (is_bound && it.is_waiting() || it.place == Place::Queue));
        // A bulk recall reports the held messages that it skips because their replacements stay.
        let (superseded, others): (Vec<&Message>, Vec<&Message>) = left.partition(|it| {
            it.place == Place::Exchange && step.messages.iter().any(|new| new.shares_id(it) && new.job > it.job)
        });
        let reported = match &step.reply {
            Reply::MutatedMatching { counts, .. } => counts.skipped.superseded as usize,
            _ => 0,
        };
        let missed = others.first().or(superseded.get(reported));
        ensure!(step, missed.is_none(), "the recall missed {missed:?}");
        let removed: Vec<usize> = selected.map(|it| it.job).filter(|job| !step.has_job(*job)).collect();
        let is_done = match &step.reply {
            Reply::Mutated { outcomes, .. } => outcomes.iter().all(|it| it.1 == MutationOutcome::Done),
            reply => matches!(reply, Reply::MutatedMatching { counts, .. } if counts.revoked == 0),
        };
        if is_done {
            recalled.extend(removed.iter().copied());
            if let Some(id) = step.recalled_id() {
                // An older failure stays where it is, and may return from there.
                recalled.extend(open.iter().copied().filter(|job| trace.jobs[*job].id == id && !step.has_job(*job)));
            }
        }
        for ended in removed.into_iter().chain(step.acked().and_then(|it| before.find(it)).map(|it| it.job)) {
            open.retain(|job| trace.jobs[*job].id != trace.jobs[ended].id || step.has_job(*job));
        }
        let running = step.running.iter().find(|job| recalled.contains(*job));
        ensure!(step, running.is_none(), "job {running:?} runs although its recall was done");
    }
    Ok(())
}
