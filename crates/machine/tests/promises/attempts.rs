//! A message gets all of its attempts and no more, and never uses the last one because of another message.

use std::collections::BTreeMap;

use dwell_machine::HistoryEventKind;

use super::trace::{Checked, Trace, ensure};

#[derive(Default)]
struct Attempts {
    /// The deliveries that were not snoozed.
    started: usize,
    failed: usize,
}

pub fn check(trace: &Trace) -> Checked {
    let mut attempts = BTreeMap::<u64, Attempts>::new();
    for (before, step) in trace.transitions() {
        let has_ended = |sequence| step.find(sequence).is_none_or(|it| it.state.is_parked());
        if let Some((sequence, nack)) = step.nacked() {
            let used = attempts.entry(sequence).or_default();
            if nack.skip_attempt_count {
                used.started -= 1;
            } else {
                used.failed += 1;
                ensure!(
                    step,
                    used.failed < step.attempts_max() || has_ended(sequence),
                    "{sequence} has too many attempts"
                );
            }
        }
        for message in before.leased().filter(|it| has_ended(it.sequence)) {
            if step.view.totals.exhausted > before.view.totals.exhausted
                && trace.events_at(message.sequence, step.now_ms).any(|it| it.kind() == HistoryEventKind::Exhausted)
            {
                ensure!(step, !before.victims.contains(&message.sequence), "another job exhausted {message:?}");
                ensure!(
                    step,
                    attempts[&message.sequence].started >= step.attempts_max(),
                    "{message:?} had attempts left"
                );
            }
        }
        attempts.retain(|sequence, _| !has_ended(*sequence));
        step.starts.iter().for_each(|it| attempts.entry(it.sequence).or_default().started += 1);
    }
    Ok(())
}
