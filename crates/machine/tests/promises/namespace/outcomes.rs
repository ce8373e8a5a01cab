//! A recall says `done` only if no handler ever received the job, and `revoked` if one may still be running it.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{ConflictAction, MessageState, MutationOutcome};

use super::removal::{self, Removal};
use super::scenario::Verb;
use super::trace::{Event, Message, Receipt, Step, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    use MutationOutcome::*;
    let mut listed = BTreeMap::new();
    // The copies that a handler has received, or that have replaced or succeeded such a copy.
    let mut received = BTreeSet::new();
    let mut received_ids = BTreeSet::new();
    for (before, step) in trace.transitions() {
        listed.extend(before.messages.iter().map(|it| (it.sequence, it)));
        let outcomes = step.outcomes().iter().filter(|_| step.request().is_some_and(|it| it.verb == Verb::Recall));
        for (it, outcome) in outcomes.filter_map(|(sequence, outcome)| Some((*listed.get(sequence)?, *outcome))) {
            let has_run = received.contains(&it.copy);
            let is_present = before.find(it.sequence).is_some();
            let is_true = match outcome {
                Done if it.is_held()
                    && before.messages.iter().any(|new| replaces_held(trace, before, step, new, it)) =>
                {
                    false
                }
                Done | Recalled => !has_run,
                Failed | RetryCancelled if is_present && before.running.contains(&it.copy) => false,
                RetryCancelled | Revoked => has_run || received_ids.contains(trace.job(it).id),
                _ => true,
            };
            ensure!(step, is_true, "the recall of {it:?} says {outcome:?}");
        }
        for old in before.messages.iter().filter(|it| step.find_copy(it.copy).is_none()) {
            if received.contains(&old.copy) {
                received.extend(replacement(trace, step, old));
            }
        }
        received.extend(successor(trace, before, step));
        received.extend(step.deliveries.iter().map(|it| it.copy));
        received_ids.extend(step.deliveries.iter().map(|it| trace.job(it).id).filter(|id| !id.is_empty()));
    }
    Ok(())
}

/// Returns the copy that has taken the place of `old`, if there is only one candidate.
fn replacement(trace: &Trace, step: &Step, old: &Message) -> Option<u64> {
    let is_rival = |it: &&Message| it.queue == old.queue && trace.share_id(it, old) && !it.has_failed();
    let [new] = step.messages.iter().filter(is_rival).collect::<Vec<_>>()[..] else { return None };
    (removal::reason(trace, step, old) == Some(Removal::Replaced) && new.job > old.job).then_some(new.copy)
}

/// Returns the copy that a step has published with a conflict action while a message with its ID was leased.
fn successor(trace: &Trace, before: &Step, step: &Step) -> Option<u64> {
    let Event::Published(job, Receipt::Stored) = step.event else { return None };
    let new = step.messages.iter().find(|it| it.job == job && trace.job(it).action.is_some() && !it.is_held())?;
    let is_leased = |it: &Message| it.state == MessageState::Leased && it.queue == new.queue && trace.share_id(it, new);
    let was_leased = before.messages.iter().any(|it| is_leased(it) && step.find(it.sequence).is_some_and(is_leased));
    (was_leased && trace.job(new).queue == new.queue).then_some(new.copy)
}

/// Returns whether `new` was published to a destination of a held message to replace it, and can still run at `step`.
fn replaces_held(trace: &Trace, before: &Step, step: &Step, new: &Message, held: &Message) -> bool {
    let job = trace.job(new);
    job.action == Some(ConflictAction::Replace)
        && (job.queue, new.copy) == (new.queue, new.sequence)
        && new.job > held.job
        && trace.share_id(new, held)
        && before.find(held.sequence).is_some_and(|it| it.destinations.contains(&new.queue))
        && !new.has_failed()
        && !new.is_expired(new.due_ms.max(step.now_ms))
}
