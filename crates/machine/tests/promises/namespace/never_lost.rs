//! A confirmed job is delivered in every queue that it was meant for, unless a caller knows why it is gone.

use dwell_machine::MessageState;

use super::removal::{self, Removal};
use super::scenario::Verb;
use super::trace::{Event, Message, Receipt, Step, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    for (before, step) in trace.transitions() {
        if let Event::Published(job, receipt) = step.event {
            let is_stored = step.messages.iter().any(|it| it.job == job);
            ensure!(step, is_stored == (receipt == Receipt::Stored), "job {job} contradicts its receipt");
        }
        for old in before.messages.iter().filter(|it| step.find_copy(it.copy).is_none()) {
            if old.is_held() {
                check_routing(trace, before, step, old)?;
            } else {
                // The limits on failed messages are a promise of their own.
                let is_explained = old.state == MessageState::Failed || removal::reason(trace, step, old).is_some();
                ensure!(step, is_explained, "{old:?} was lost");
            }
        }
    }
    let last = trace.steps.last().unwrap();
    let is_routable = |it: &Message| it.is_held() && !last.declared.bound.is_empty();
    let stuck = last.messages.iter().find(|it| !it.state.is_parked() || is_routable(it));
    ensure!(last, stuck.is_none(), "{stuck:?} was never delivered");
    Ok(())
}

/// Checks that a message that has left the holding queue has reached each bound queue once.
fn check_routing(trace: &Trace, before: &Step, step: &Step, held: &Message) -> Checked {
    let is_ended =
        matches!(removal::reason(trace, step, held), Some(Removal::Recalled | Removal::Expired | Removal::Replaced));
    let copies = step.messages.iter().filter(|it| it.job == held.job && before.find_copy(it.copy).is_none()).count();
    let bound = &step.declared.bound;
    ensure!(step, copies <= bound.len(), "{held:?} has {copies} copies for {bound:?}");
    // A message that was unroutable shows no expiry time.
    let deadline_ms = trace.jobs[held.job].at_ms + trace.job(held).expires_in_ms;
    let has_expired = trace.job(held).expires_in_ms > 0 && deadline_ms <= step.now_ms;
    let is_explained = is_ended || has_expired || removal::has_rival(trace, step, held.job);
    let is_moved = matches!(trace.claimed(step, held), Some(Verb::Move(_)));
    let expected = if is_moved { 1 } else { bound.len().max(1) };
    ensure!(step, is_explained || copies == expected, "{held:?} has only {copies} copies for {bound:?}");
    Ok(())
}
