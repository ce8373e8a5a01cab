//! The reasons that callers know for the disappearance of a message.

use dwell_machine::{ConflictAction, MessageState};

use super::scenario::{Verb, Verdict};
use super::trace::{Event, Message, Step, Trace};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    Acknowledged,
    Recalled,
    QueueDeleted,
    /// The message has expired in a queue without a dead-letter target.
    Expired,
    /// The message has failed in a queue that does not keep it.
    Discarded,
    Replaced,
}

/// Returns a reason for which `old` may be gone after a step.
pub fn reason(trace: &Trace, step: &Step, old: &Message) -> Option<Removal> {
    let claimed = trace.claimed(step, old);
    let dead_letters = step.declared.rules(old.queue).dead_letters;
    let failed = step.declared.queues.get(old.queue).and_then(|it| it.failed).unwrap_or_default();
    let is_unwanted = failed.discard || failed.bytes_max > 0 && trace.job(old).is_heavy;
    let has_expired = old.is_expired(step.now_ms) || claimed == Some(Verb::Expire);
    // A failed job takes part in conflicts again once it is retried.
    let is_live = !old.has_failed() || claimed == Some(Verb::Retry);
    let is_update = |it: &Message| trace.share_id(it, old) && trace.job(it).action.is_some();
    // An update that a step reschedules can be routed, and superseded, in that same step.
    let is_revived = |it: &Message| is_update(it) && matches!(trace.claimed(step, it), Some(Verb::Reschedule(_)));
    let has_update = step.messages.iter().any(is_update) || trace.steps[step.index - 1].messages.iter().any(is_revived);
    Some(match step.event {
        Event::Settled(sequence, Verdict::Ack) if sequence == old.sequence => Removal::Acknowledged,
        Event::Deleted { queue, if_empty: false } if queue == old.queue => Removal::QueueDeleted,
        _ if claimed == Some(Verb::Recall) => Removal::Recalled,
        _ if has_expired && !old.has_failed() && !dead_letters => Removal::Expired,
        _ if old.state == MessageState::Leased && is_unwanted && !dead_letters => Removal::Discarded,
        _ if is_live && has_rival(trace, step, old.job) => Removal::Replaced,
        // Even an older body is better than one that expires before it can run.
        _ if is_live && old.is_expired(old.due_ms.max(step.now_ms)) && has_update => Removal::Replaced,
        _ => return None,
    })
}

/// Returns whether a conflict action lets another job with the same ID take the place of a job.
pub fn has_rival(trace: &Trace, step: &Step, number: usize) -> bool {
    let job = trace.jobs[number].job;
    let published = trace.steps[..=step.index].iter().filter_map(|it| match it.event {
        Event::Published(other, _) => Some(other),
        _ => None,
    });
    let mut rivals = published.filter(|other| !job.id.is_empty() && trace.jobs[*other].job.id == job.id);
    rivals.any(|other| match job.action {
        None => other > number && trace.jobs[other].job.action.is_some(),
        Some(ConflictAction::Keep) if other < number => true,
        // Two copies of a job can meet in one queue.
        Some(_) => other > number || other == number && step.messages.iter().any(|it| it.job == number),
    })
}
