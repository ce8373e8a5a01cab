//! A held message is one message. Every bound queue shows it, but a request there changes it only if it concerns nobody
//! else. Otherwise, the outcome is `held`, and nothing changes.

use dwell_machine::{MessageState, MutationOutcome};

use super::scenario::{HOLDING, Verb};
use super::trace::{Event, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for (before, step) in trace.transitions() {
        let bound = &step.declared.bound;
        let mut scheduled = step.messages.iter().filter(|it| it.is_held() && it.state == MessageState::Scheduled);
        let hidden = scheduled.find(|it| !it.destinations.iter().eq(bound));
        ensure!(step, hidden.is_none(), "{hidden:?} is not shown in exactly {bound:?}");
        if let Event::Deleted { queue, if_empty: true } = step.event {
            ensure!(step, before.shown_in(queue).next().is_none(), "{queue} was deleted as empty");
        }
        let Some(request) = step.request().filter(|it| it.queue != HOLDING && step.now_ms == step.sent_ms) else {
            continue;
        };
        let may_change = matches!(request.verb, Verb::Recall | Verb::Reschedule(_))
            && !request.is_restricted
            && bound.iter().eq([&request.queue]);
        for old in before.messages.iter().filter(|it| it.is_held()) {
            let outcome = step.outcomes().iter().find(|it| it.0 == old.sequence).map(|it| it.1);
            let is_refused = outcome == Some(MutationOutcome::Held);
            ensure!(step, outcome.is_none() || is_refused != may_change, "the outcome of {old:?} is {outcome:?}");
            ensure!(step, may_change || step.find(old.sequence) == Some(old), "{old:?} has changed");
        }
    }
    Ok(())
}
