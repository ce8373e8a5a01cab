//! Within a priority, no group starves another. Groups take turns or, without round-robin, the oldest message is next.

use std::collections::BTreeMap;

use dwell_machine::{Command, MessageState};

use super::eligibility::Eligibility;
use super::trace::{Checked, Message, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut eligibility = Eligibility::default();
    // The groups that have been served while a job could have started.
    let mut overtakers = BTreeMap::<usize, Vec<&str>>::new();
    for (before, step) in trace.transitions() {
        eligibility.observe(before, step);
        let competes = |message: &&Message| {
            step.messages.contains(message)
                // A reschedule puts a message at the back, even if its due time stays the same.
                && step.mutation_of(message).is_none()
                && !step.starts.iter().any(|it| it.group == message.group)
                && [before, step].into_iter().all(|at| {
                    // The group competes with whichever of its messages is next.
                    let mut group = at.in_state(MessageState::Ready).filter(|it| it.shares_group(message));
                    let is_late_retry =
                        |it: &Message| it.due_ms > message.due_ms && eligibility.retries.contains(&it.sequence);
                    group.all(|it| it.priority == message.priority && !is_late_retry(it))
                        && eligibility.group_allows(at, message)
                        && !eligibility.may_be_isolated(at, message)
                })
        };
        let is_comparable = before.is_settled && !matches!(step.command, Command::UpdateQueue(_));
        let is_relevant =
            |it: &&Message| is_comparable && (!step.starts.is_empty() || overtakers.contains_key(&it.job));
        let waiting: Vec<_> = before.in_state(MessageState::Ready).filter(is_relevant).filter(competes).collect();
        overtakers.retain(|job, _| waiting.iter().any(|it| it.job == *job));
        for start in step.starts.iter().filter(|it| !eligibility.suspects.contains(&it.sequence)) {
            for message in waiting.iter().filter(|it| it.priority == start.priority) {
                let served = overtakers.entry(message.job).or_default();
                let is_fair = if step.view.settings.round_robin {
                    !served.contains(&start.group)
                } else {
                    start.due_ms <= message.due_ms
                };
                ensure!(step, is_fair, "{start:?} took the turn of {message:?}");
                served.push(start.group);
            }
        }
    }
    Ok(())
}
