//! The counts of a queue, and those in the replies to commands, are true.

use dwell_machine::*;
use dwell_test_support::machine::STATES;

use super::trace::{Checked, Place, Step, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    for (before, step) in trace.transitions() {
        let Counts { scheduled, ready, leased, retained, failed, .. } = step.view.counts;
        let browsed = STATES.map(|state| step.in_state(state).count() as u64);
        ensure!(step, [scheduled, ready, leased, retained, failed] == browsed, "the counts differ from {browsed:?}");
        let old = before.view.totals;
        let new = step.view.totals;
        ensure!(step, new.delivered - old.delivered == step.starts.len() as u64, "deliveries are miscounted");
        ensure!(step, new.acknowledged - old.acknowledged == u64::from(step.acked().is_some()), "acks are miscounted");
        check_reply(trace, before, step)?;
    }
    Ok(())
}

fn check_reply(trace: &Trace, before: &Step, step: &Step) -> Checked {
    let claimed = match &step.reply {
        Reply::MutatedMatching { counts, .. } => counts.mutated as usize,
        Reply::Mutated { outcomes, .. } => {
            // A reply repeats the outcomes of messages that have already left.
            let present = outcomes.iter().filter(|it| before.find(it.0).is_some());
            let is_change = |outcome| match outcome {
                MutationOutcome::Done | MutationOutcome::Revoked | MutationOutcome::RetryCancelled => true,
                MutationOutcome::Failed => step.recalled_id().is_some(),
                _ => false,
            };
            present.filter(|it| is_change(it.1)).count()
        }
        _ => return Ok(()),
    };
    if let Command::MoveMatching(_) = step.command {
        let arrived = (step.view.totals.published - before.view.totals.published) as usize;
        ensure!(step, claimed == arrived, "the reply counts {claimed} moved messages, but {arrived} arrived");
        return Ok(());
    }
    let mut certain = 0;
    let mut possible = 0;
    for (old, mutation) in before.messages.iter().filter_map(|it| Some((it, step.mutation_of(it)?))) {
        let new = step.messages.iter().find(|it| it.job == old.job);
        let (is_certain, is_possible) = match mutation {
            Mutation::Recall(_) => {
                // The reply may report on the replacement of a held job instead.
                let has_replacement = trace.jobs[old.job + 1..].iter().any(|it| it.id == old.id && it.replaces_body());
                (new.is_none() && !(old.place == Place::Exchange && has_replacement), new.is_none())
            }
            Mutation::ExpireNow(_) => (new != Some(old), new != Some(old)),
            Mutation::Retry(_) => {
                let is_back = new.is_some_and(|it| it.place == Place::Queue && !it.state.is_parked());
                (is_back, new != Some(old))
            }
            Mutation::Reschedule(to) => {
                let is_moved = new.is_some_and(|it| {
                    it.sequence == old.sequence
                        && it.is_waiting()
                        && it.due_ms != old.due_ms
                        && it.due_ms == step.now_ms + to.delay_ms
                });
                (is_moved && old.id.is_empty(), true)
            }
        };
        certain += usize::from(is_certain);
        possible += usize::from(is_possible);
    }
    ensure!(step, (certain..=possible).contains(&claimed), "the reply counts {claimed}, not {certain} to {possible}");
    Ok(())
}
