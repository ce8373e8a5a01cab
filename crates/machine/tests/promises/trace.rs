//! The observations of clients during a simulation.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::*;

use super::scenario::{Job, WAIT};

pub type Promise = fn(&Trace) -> Checked;
pub type Checked = Result<(), Violation>;

#[derive(Debug)]
pub struct Violation {
    pub step: usize,
    pub text: String,
}

/// Reports a violation at a step unless a condition holds.
macro_rules! ensure {
    ($step:expr, $condition:expr, $($text:tt)+) => {
        let holds = $condition;
        if !holds {
            return Err($crate::promises::trace::Violation { step: $step.index, text: format!($($text)+) });
        }
    };
}
pub(super) use ensure;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Queue,
    Wait,
    Exchange,
}

/// A stored message, as browsing shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message {
    /// The index in [`Trace::jobs`], which is also the body.
    pub job: usize,
    pub sequence: u64,
    pub place: Place,
    pub state: MessageState,
    pub id: &'static str,
    pub group: &'static str,
    pub priority: u32,
    pub due_ms: u64,
    pub expires_ms: u64,
}

impl Message {
    pub fn is_waiting(&self) -> bool {
        matches!(self.state, MessageState::Scheduled | MessageState::Ready)
    }

    pub fn is_expired(&self, at_ms: u64) -> bool {
        (1..=at_ms).contains(&self.expires_ms)
    }

    pub fn shares_id(&self, other: &Message) -> bool {
        !self.id.is_empty() && self.id == other.id
    }

    pub fn shares_group(&self, other: &Message) -> bool {
        !self.group.is_empty() && self.group == other.group
    }
}

/// The autoscaling metric, and the number of jobs that unlimited workers started within its lead time. Rate limits
/// apply to them only if the lead time is 0.
#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    pub lead_time_ms: u64,
    pub workload: Workload,
    pub started: u64,
}

/// One log entry, and the state after it.
#[derive(Debug, Clone)]
pub struct Step {
    pub index: usize,
    pub now_ms: u64,
    pub command: Command,
    pub reply: Reply,
    /// The job that the command published, unless the reply says that it was not accepted.
    pub published: Option<usize>,
    /// The messages that were leased, in order.
    pub starts: Vec<Message>,
    /// All messages, ordered by sequence number.
    pub messages: Vec<Message>,
    pub view: QueueView,
    /// Whether the queue's calendar is closed or its pause has yet to end, by the test's own arithmetic.
    pub is_closed: bool,
    /// The highest sequence number so far.
    pub last_sequence: u64,
    /// Whether the state machine needs no tick.
    pub is_settled: bool,
    /// The jobs that workers are running or have buffered, with or without a lease.
    pub running: Vec<usize>,
    /// The leased sequence numbers of each worker that has asked for another message.
    pub free_workers: Vec<Vec<u64>>,
    /// The sequence numbers whose current delivery cannot succeed because of another message.
    pub victims: BTreeSet<u64>,
    pub measurement: Option<Measurement>,
}

impl Step {
    pub fn queued(&self) -> impl Iterator<Item = &Message> + Clone {
        self.messages.iter().filter(|it| it.place == Place::Queue)
    }

    pub fn in_state(&self, state: MessageState) -> impl Iterator<Item = &Message> + Clone {
        self.queued().filter(move |it| it.state == state)
    }

    pub fn leased(&self) -> impl Iterator<Item = &Message> + Clone {
        self.in_state(MessageState::Leased)
    }

    pub fn find(&self, sequence: u64) -> Option<&Message> {
        self.messages.iter().find(|it| it.sequence == sequence)
    }

    pub fn has_job(&self, job: usize) -> bool {
        self.messages.iter().any(|it| it.job == job)
    }

    /// Returns the sequence number that a handler has successfully acknowledged.
    pub fn acked(&self) -> Option<u64> {
        let (Command::Ack(ack), Reply::Settled { lost }) = (&self.command, &self.reply) else { return None };
        lost.is_empty().then(|| ack.leases[0].sequence)
    }

    /// Returns the sequence number that a handler has successfully nacked, and the nack.
    pub fn nacked(&self) -> Option<(u64, &Nack)> {
        let (Command::Nack(nack), Reply::Settled { lost }) = (&self.command, &self.reply) else { return None };
        (lost.is_empty() && nack.abandoned == 0).then(|| (nack.leases[0].sequence, nack))
    }

    /// Returns the sequence number that a publish with a conflict action has stored or kept, and the result.
    pub fn conflict(&self) -> Option<(u64, ConflictResult)> {
        let Reply::Published { results, .. } = &self.reply else { return None };
        let PublishResult::Routed(copies) = &results[0] else { return None };
        Some((copies[0].sequence, copies[0].conflict?))
    }

    /// Returns the command's mutation if its ID or filter may select a message, and it applies to such a message.
    pub fn mutation_of(&self, message: &Message) -> Option<Mutation> {
        let (queue, mutation, revoke, is_selected) = match &self.command {
            Command::MutateById(it) => (&it.queue, it.mutation, it.revoke, it.message_id == message.id),
            Command::MutateMatching(MutateMatching { queue, mutation, revoke, filter, .. }) => {
                let has_state = (!filter.ready || message.state == MessageState::Ready)
                    && (!filter.scheduled || message.state == MessageState::Scheduled)
                    && (!filter.failed || message.state.is_parked());
                (queue, *mutation, *revoke, has_state && message.priority >= filter.priority_min)
            }
            _ => return None,
        };
        let has_failed = message.state.is_parked() && message.place != Place::Exchange;
        let applies = match mutation? {
            Mutation::Recall(_) => true,
            Mutation::Reschedule(_) => !has_failed,
            Mutation::ExpireNow(_) => !has_failed && message.place != Place::Exchange,
            Mutation::Retry(_) => has_failed || message.place == Place::Wait,
        };
        let is_here = (queue == WAIT) == (message.place == Place::Wait);
        mutation.filter(|_| is_here && is_selected && applies && (revoke || message.state != MessageState::Leased))
    }

    /// Returns the ID that the command recalls.
    pub fn recalled_id(&self) -> Option<&str> {
        let Command::MutateById(it) = &self.command else { return None };
        matches!(it.mutation, Some(Mutation::Recall(_))).then_some(&it.message_id)
    }

    pub fn attempts_max(&self) -> usize {
        match self.view.settings.attempts_max {
            0 => usize::MAX,
            limit => limit as usize,
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Trace {
    pub jobs: Vec<Job>,
    pub steps: Vec<Step>,
    /// The events of each sequence number, oldest first.
    pub history: BTreeMap<u64, Vec<HistoryEvent>>,
}

impl Trace {
    /// Returns each step after the one that precedes it.
    pub fn transitions(&self) -> impl Iterator<Item = (&Step, &Step)> {
        self.steps.iter().zip(&self.steps[1..])
    }

    pub fn events_at(&self, sequence: u64, at_ms: u64) -> impl Iterator<Item = &HistoryEvent> {
        self.history.get(&sequence).into_iter().flatten().filter(move |event| event.at_ms == at_ms)
    }

    /// Describes a violation and the steps that led to it.
    pub fn explain(&self, violation: &Violation) -> String {
        let mut lines = vec![violation.text.clone()];
        for (before, step) in self.transitions().take(violation.step) {
            let command =
                step.published.map_or_else(|| format!("{:?}", step.command), |job| format!("{:?}", self.jobs[job]));
            lines.push(format!("at {}: {command} => {:?}", step.now_ms, step.reply));
            let changed = step.messages.iter().filter(|it| !before.messages.contains(it) || step.starts.contains(it));
            lines.extend(changed.map(|it| format!("    {it:?}")));
            lines.extend(
                before
                    .messages
                    .iter()
                    .filter(|it| !step.has_job(it.job))
                    .map(|it| format!("    job {} is gone", it.job)),
            );
        }
        lines.join("\n")
    }
}
