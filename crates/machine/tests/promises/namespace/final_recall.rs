//! A recall that reports a removal is final. For a held message, that holds in every queue, even a new one.

use std::collections::BTreeSet;

use super::scenario::Verb;
use super::trace::{Event, Message, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut copies = BTreeSet::new();
    let mut held_jobs = BTreeSet::new();
    for (before, step) in trace.transitions() {
        let mut recalled: Vec<&Message> =
            before.messages.iter().filter(|it| trace.claimed(step, it) == Some(Verb::Recall)).collect();
        if let Event::Batch { request, mutated, .. } = step.event
            && request.verb == Verb::Recall
        {
            recalled.retain(|it| step.find_copy(it.copy).is_none());
            let gone = recalled.len() as u64;
            ensure!(step, gone >= mutated, "the batch reports {mutated} recalls, but only {gone} messages are gone");
        }
        copies.extend(recalled.iter().map(|it| it.copy));
        held_jobs.extend(recalled.iter().filter(|it| it.is_held()).map(|it| it.job));
        let survivor = step.messages.iter().find(|it| copies.contains(&it.copy) || held_jobs.contains(&it.job));
        ensure!(step, survivor.is_none(), "{survivor:?} exists after its recall");
    }
    Ok(())
}
