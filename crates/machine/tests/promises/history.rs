//! The history tells what happened to each message.

use std::collections::BTreeMap;

use dwell_machine::HistoryEventKind::*;
use dwell_machine::{Disposition, HistoryEvent, MessageState};

use super::trace::{Checked, Place, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut witnessed = BTreeMap::<u64, Vec<_>>::new();
    for (before, step) in trace.transitions() {
        let mut witness = |sequence, kind| witnessed.entry(sequence).or_default().push((kind, step.now_ms));
        let is_used = |sequence: &u64| step.find(*sequence).is_some() || !trace.history[sequence].is_empty();
        (before.last_sequence + 1..=step.last_sequence).filter(is_used).for_each(|it| witness(it, Published));
        step.acked().into_iter().for_each(|sequence| witness(sequence, Acknowledged));
        step.nacked().into_iter().filter(|it| !it.1.skip_attempt_count).for_each(|it| witness(it.0, Failed));
        step.starts.iter().for_each(|it| witness(it.sequence, Delivered));
        for old in before.queued().filter(|it| !step.messages.contains(it)) {
            let is_dead_letter = step.messages.iter().any(|it| it.job == old.job && it.place == Place::Wait);
            let tells = |event: &HistoryEvent| match step.find(old.sequence).map(|it| it.state) {
                Some(MessageState::Failed) => event.disposition() == Disposition::Failed,
                Some(MessageState::Retained) => event.disposition() == Disposition::Retained,
                _ => {
                    event.kind() == Moved
                        || event.kind() >= Acknowledged
                            && is_dead_letter == (event.disposition() == Disposition::DeadLettered)
                }
            };
            let is_active = step.find(old.sequence).is_some_and(|it| !it.state.is_parked());
            ensure!(
                step,
                is_active || trace.events_at(old.sequence, step.now_ms).any(tells),
                "the history misstates the end of {old:?}"
            );
        }
    }
    for (sequence, expected) in witnessed {
        let events = trace.history[&sequence].iter().map(|it| (it.kind(), it.at_ms));
        let told: Vec<_> = events.filter(|it| matches!(it.0, Published | Delivered | Failed | Acknowledged)).collect();
        ensure!(
            trace.steps.last().unwrap(),
            told == expected,
            "the history of {sequence} is {told:?}, not {expected:?}"
        );
    }
    Ok(())
}
