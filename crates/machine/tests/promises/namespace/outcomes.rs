//! A recall says `done` only if no handler ever received the job, and `revoked` if one may still be running it.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::MutationOutcome;

use super::removal::{self, Removal};
use super::scenario::Verb;
use super::trace::{Message, Step, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    use MutationOutcome::*;
    let mut listed = BTreeMap::new();
    // The copies that a handler has received, or that have replaced such a copy.
    let mut received = BTreeSet::new();
    let mut received_ids = BTreeSet::new();
    for (before, step) in trace.transitions() {
        listed.extend(before.messages.iter().map(|it| (it.sequence, it)));
        let outcomes = step.outcomes().iter().filter(|_| step.request().is_some_and(|it| it.verb == Verb::Recall));
        for (it, outcome) in outcomes.filter_map(|(sequence, outcome)| Some((*listed.get(sequence)?, *outcome))) {
            let has_run = received.contains(&it.copy);
            let is_present = before.find(it.sequence).is_some();
            let is_true = match outcome {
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
