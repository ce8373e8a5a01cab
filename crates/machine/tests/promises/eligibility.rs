//! The reasons that a user would accept for a due message not to start.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{MessageState, RateLimit};

use super::trace::{Message, Step};

/// The constraints from earlier steps on the messages that may start.
#[derive(Default)]
pub struct Eligibility {
    last_start_ms: BTreeMap<&'static str, u64>,
    /// The messages that have started, or have replaced one that had. They can occupy their group between attempts.
    pub retries: BTreeSet<u64>,
    /// The messages that have lost a lease under an attempt limit. They may be isolated.
    pub suspects: BTreeSet<u64>,
}

/// Returns whether a rate limit allows a start however it was used before. The sustained rate may be 2 % lower.
fn has_rested(limit: Option<RateLimit>, last_ms: Option<&u64>, now_ms: u64) -> bool {
    limit.zip(last_ms).is_none_or(|(it, last_ms)| (now_ms - last_ms) * u64::from(it.count) * 100 > it.interval_ms * 102)
}

impl Eligibility {
    /// Records everything about a step except its starts.
    pub fn observe_endings(&mut self, before: &Step, step: &Step) {
        for old in before.queued().filter(|it| !step.messages.contains(it) || step.starts.contains(it)) {
            if let Some((_, nack)) = step.nacked().filter(|it| it.0 == old.sequence) {
                // A plain requeue does not show that a handler has survived the message.
                self.suspects.retain(|it| *it != old.sequence || nack.skip_attempt_count && nack.delay_ms == 0);
            } else if old.state == MessageState::Leased && step.view.settings.attempts_max != 0 {
                self.suspects.insert(old.sequence);
            }
            if self.retries.contains(&old.sequence) && !step.has_job(old.job) && step.acked() != Some(old.sequence) {
                self.retries
                    .extend(step.queued().filter(|it| it.shares_id(old) && it.shares_group(old)).map(|it| it.sequence));
            }
        }
    }

    pub fn observe_starts(&mut self, step: &Step) {
        self.retries.extend(step.starts.iter().map(|it| it.sequence));
        self.last_start_ms.extend(step.starts.iter().map(|it| (it.group, step.now_ms)));
    }

    pub fn observe(&mut self, before: &Step, step: &Step) {
        self.observe_endings(before, step);
        self.observe_starts(step);
    }

    pub fn queue_allows(&self, step: &Step) -> bool {
        let settings = &step.view.settings;
        !settings.paused
            && !step.is_closed
            && !(1..=step.leased().count()).contains(&(settings.concurrency_max as usize))
            && has_rested(settings.rate_limit, self.last_start_ms.values().max(), step.now_ms)
    }

    /// Returns whether a message, or one that precedes it in its group, waits for nothing but the queue and a worker.
    pub fn group_allows(&self, step: &Step, message: &Message) -> bool {
        let settings = &step.view.settings;
        let is_ready =
            |it: &Message| it.state == MessageState::Ready && !step.leased().any(|other| other.shares_id(it));
        let occupies = |it: &&Message| self.retries.contains(&it.sequence) && !it.state.is_parked() && !is_ready(it);
        let occupied = step.queued().filter(|it| it.shares_group(message)).filter(occupies).count();
        is_ready(message)
            && !message.is_expired(step.now_ms)
            && occupied < settings.group_concurrency_max.max(1) as usize
            && (message.group.is_empty()
                || has_rested(settings.group_rate_limit, self.last_start_ms.get(message.group), step.now_ms))
    }

    /// Returns whether a message may have to wait for an idle worker.
    pub fn may_be_isolated(&self, step: &Step, message: &Message) -> bool {
        let mut related = step.in_state(MessageState::Ready).filter(|it| *it == message || it.shares_group(message));
        related.any(|it| self.suspects.contains(&it.sequence))
    }
}
