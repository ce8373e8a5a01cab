//! No job is delivered after its deadline, except as a dead letter, however it was retried or moved.

use std::collections::BTreeSet;

use dwell_machine::MessageState;

use super::scenario::DEAD;
use super::trace::{Submitted, Trace};
use crate::promises::trace::{Checked, ensure};

pub fn check(trace: &Trace) -> Checked {
    // A delay queue uses up the TTL, and passes the message on as new work.
    let mut passed_on = BTreeSet::new();
    for (before, step) in trace.transitions() {
        passed_on.extend(step.messages.iter().filter(|it| it.was_only_delayed).map(|it| it.copy));
        for it in &step.deliveries {
            let waited = before.find(it.sequence).filter(|old| old.state != MessageState::Leased);
            let has_expired =
                waited.is_some_and(|old| old.is_expired(step.sent_ms) && trace.claimed(step, old).is_none());
            ensure!(step, !has_expired, "{it:?} was delivered after the expiry time that it showed");
            let Submitted { job, at_ms, .. } = trace.jobs[it.job];
            if it.queue != DEAD {
                let is_in_time = job.expires_in_ms == 0 || step.sent_ms < at_ms + job.expires_in_ms;
                ensure!(step, is_in_time, "{it:?} was delivered after its deadline");
                let keeps_ttl = job.ttl_ms == 0 || (1..=step.now_ms + job.ttl_ms).contains(&it.expires_ms);
                ensure!(step, keeps_ttl || passed_on.contains(&it.copy), "{it:?} has lost its TTL");
            }
        }
    }
    Ok(())
}
