//! The replies and listings that the clients of a namespace have received.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{MessageState, MutationOutcome, QueueSettings};

use super::scenario::{DEAD, HOLDING, Job, Name, Request, Rules, ScheduleChange, Target, Verb, Verdict};
use crate::promises::trace::{Checked, Violation};

pub type Promise = fn(&Trace) -> Checked;

/// A stored message, as browsing shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The index in [`Trace::jobs`].
    pub job: usize,
    /// The first sequence number of this copy of the job. Routing makes new copies, whereas moving keeps them.
    pub copy: u64,
    pub queue: Name,
    pub sequence: u64,
    pub state: MessageState,
    pub due_ms: u64,
    pub expires_ms: u64,
    /// Whether the death record says that another queue has given up on the message, and nobody has moved it since.
    pub is_rejected: bool,
    /// Whether the message is shown as work that a delay queue has passed on, and not as a failed job.
    pub was_only_delayed: bool,
    /// The other queues that show this held message.
    pub destinations: Vec<Name>,
}

impl Message {
    pub fn is_held(&self) -> bool {
        self.queue == HOLDING
    }

    pub fn is_shown_in(&self, queue: Name) -> bool {
        self.queue == queue || self.destinations.contains(&queue)
    }

    /// Returns whether the message is failed or a retained dead letter.
    pub fn has_failed(&self) -> bool {
        self.state.is_parked() && !self.is_held()
    }

    pub fn is_expired(&self, at_ms: u64) -> bool {
        (1..=at_ms).contains(&self.expires_ms)
    }
}

/// A job, and the circumstances of its publication.
#[derive(Debug, Clone, Copy)]
pub struct Submitted {
    pub job: Job,
    pub at_ms: u64,
    /// Whether a schedule has published the job. If so, `at_ms` is its due time.
    pub is_firing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receipt {
    Stored,
    /// The queue has kept another message with the same ID instead.
    Kept,
    Duplicate,
    Rejected,
}

/// A delivery to the worker that compares an exported queue with its import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Run {
    pub at_ms: u64,
    pub job: usize,
    pub expires_ms: u64,
}

/// What the caller of a command was told.
#[derive(Debug, Clone)]
pub enum Event {
    Published(usize, Receipt),
    /// The lease of this sequence number has ended with a verdict.
    Settled(u64, Verdict),
    Mutated(Request, Vec<(u64, MutationOutcome)>),
    BulkStarted(Request),
    /// A batch of the bulk operation that started at `started_ms` has changed this many messages.
    Batch {
        request: Request,
        started_ms: u64,
        mutated: u64,
    },
    /// The bulk operation has ended. `skipped` is `None` if it failed or may be incomplete.
    BulkEnded {
        skipped: Option<u64>,
    },
    Deleted {
        queue: Name,
        if_empty: bool,
    },
    Scheduled(ScheduleChange),
    /// A queue was exported and imported, and a worker has processed both.
    Transferred {
        original: Vec<Run>,
        imported: Vec<Run>,
        /// For each imported message, the answer to an immediate recall in the original and in the import.
        recalls: Vec<(MutationOutcome, MutationOutcome)>,
    },
    /// Any other command, or a refusal. The text only explains violations.
    Other(String),
}

/// The declarations that the broker has confirmed.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    pub queues: BTreeMap<Name, QueueSettings>,
    pub bound: BTreeSet<Name>,
    pub policy: Option<Rules>,
}

impl Declared {
    /// Returns the limits that the queue's own settings and the policy set together.
    pub fn rules(&self, queue: Name) -> Rules {
        let Some(own) = self.queues.get(queue) else { return Rules::default() };
        let policy = self.policy.filter(|_| queue != DEAD).unwrap_or_default();
        let lower = |limits: [u64; 2]| limits.into_iter().filter(|it| *it > 0).min().unwrap_or(0);
        Rules {
            message_ttl_ms: lower([own.message_ttl_ms, policy.message_ttl_ms]),
            messages_max: lower([own.messages_max, policy.messages_max]),
            dead_letters: own.dead_letter.is_some() || policy.dead_letters,
        }
    }
}

/// One command with the ticks that it has asked for, and the state after them.
#[derive(Debug, Clone)]
pub struct Step {
    pub index: usize,
    /// The time of the command.
    pub sent_ms: u64,
    /// The time of the last tick. It is later only if routing was deferred.
    pub now_ms: u64,
    pub event: Event,
    pub declared: Declared,
    pub messages: Vec<Message>,
    /// The messages that handlers have received in this step.
    pub deliveries: Vec<Message>,
    /// The copies that handlers are running, with or without a lease.
    pub running: Vec<u64>,
    /// Whether the state machine needs no tick.
    pub is_settled: bool,
}

impl Step {
    pub fn find(&self, sequence: u64) -> Option<&Message> {
        self.messages.iter().find(|it| it.sequence == sequence)
    }

    pub fn find_copy(&self, copy: u64) -> Option<&Message> {
        self.messages.iter().find(|it| it.copy == copy)
    }

    pub fn shown_in(&self, queue: Name) -> impl Iterator<Item = &Message> + Clone {
        self.messages.iter().filter(move |it| it.is_shown_in(queue))
    }

    pub fn request(&self) -> Option<Request> {
        match self.event {
            Event::Mutated(request, _) | Event::Batch { request, .. } => Some(request),
            _ => None,
        }
    }

    pub fn outcomes(&self) -> &[(u64, MutationOutcome)] {
        if let Event::Mutated(_, outcomes) = &self.event { outcomes } else { &[] }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Trace {
    pub jobs: Vec<Submitted>,
    pub steps: Vec<Step>,
}

impl Trace {
    /// Returns each step after the one that precedes it.
    pub fn transitions(&self) -> impl Iterator<Item = (&Step, &Step)> {
        self.steps.iter().zip(&self.steps[1..])
    }

    pub fn job(&self, message: &Message) -> &Job {
        &self.jobs[message.job].job
    }

    pub fn share_id(&self, one: &Message, other: &Message) -> bool {
        !self.job(one).id.is_empty() && self.job(one).id == self.job(other).id
    }

    /// Returns the verb that the reply of a step claims to have applied to a message that existed before it. A batch
    /// reports only a count, so it may have changed any message that it selects.
    pub fn claimed(&self, step: &Step, old: &Message) -> Option<Verb> {
        use MutationOutcome::*;
        let request = step.request()?;
        let is_claimed = match &step.event {
            Event::Batch { mutated, .. } => {
                *mutated > 0 && self.selects(request, old) && (request.revoke || old.state != MessageState::Leased)
            }
            // The outcome of its replacement answers for a held message.
            _ if old.is_held()
                && request.verb == Verb::Recall
                && request.target == Target::Id(self.job(old).id)
                && old.is_shown_in(request.queue)
                && step.outcomes().iter().all(|it| it.0 != old.sequence)
                && step.find_copy(old.copy).is_none() =>
            {
                true
            }
            _ => step.outcomes().iter().any(|&(sequence, outcome)| {
                let removes = matches!(outcome, Failed | RetryCancelled) || outcome == Replaced && old.is_held();
                let is_removal = request.verb == Verb::Recall && removes;
                sequence == old.sequence && (is_removal || matches!(outcome, Done | Revoked))
            }),
        };
        is_claimed.then_some(request.verb)
    }

    /// Returns whether a bulk operation is meant for a message in its current state.
    pub fn selects(&self, request: Request, message: &Message) -> bool {
        let has_state = match request.verb {
            Verb::Recall => true,
            Verb::Retry => message.has_failed() || message.queue == DEAD,
            Verb::Reschedule(_) | Verb::Expire | Verb::Move(_) => !message.state.is_parked(),
        };
        // A message that was unroutable is shown again only once it has been routed.
        let is_here = message.is_shown_in(request.queue) || message.is_held() && message.state.is_parked();
        request.target == Target::Tagged && self.job(message).is_tagged && is_here && has_state
    }

    /// Describes a violation and the steps that led to it.
    pub fn explain(&self, violation: &Violation) -> String {
        let mut lines = vec![violation.text.clone()];
        for (before, step) in self.transitions().take(violation.step) {
            lines.push(match &step.event {
                Event::Published(job, receipt) => {
                    format!("at {}: {:?} => {receipt:?}", step.now_ms, self.jobs[*job].job)
                }
                Event::Other(text) => format!("at {}: {text}", step.now_ms),
                event => format!("at {}: {event:?}", step.now_ms),
            });
            let changed =
                step.messages.iter().filter(|it| !before.messages.contains(it) || step.deliveries.contains(it));
            lines.extend(changed.map(|it| format!("    {it:?}")));
            let gone = before.messages.iter().filter(|it| step.find_copy(it.copy).is_none());
            lines.extend(gone.map(|it| format!("    copy {} of job {} is gone", it.copy, it.job)));
        }
        lines.join("\n")
    }
}
