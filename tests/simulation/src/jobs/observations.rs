//! The data that the jobs workload collects for its checkers.

use std::collections::BTreeMap;

use dwell_client::{HistoryEvent, HistoryEventKind};

/// The observations of one queue, which has been drained.
#[derive(Debug)]
pub struct Observations {
    pub(super) rule: Rule,
    pub(super) confirms: Vec<Confirm>,
    pub(super) runs: Vec<Run>,
    /// The complete history of each message ID, oldest event first.
    pub(super) histories: BTreeMap<&'static str, Vec<HistoryEvent>>,
}

/// The feature that a queue tests.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rule {
    /// Every publish has a conflict action.
    Replace,
    /// Deliveries are limited. Each message's ID equals its group, so that one history covers one group.
    /// A partitioned queue has no limit of its own.
    Limits { queue: Option<Limit>, group: Limit },
    /// A schedule that skips overlapping runs is the only publisher.
    SkipOverlap,
}

impl Rule {
    pub fn queue(self) -> &'static str {
        match self {
            Rule::Replace => "jobs-replace",
            Rule::Limits { .. } => "jobs-limits",
            Rule::SkipOverlap => "jobs-overlap",
        }
    }
}

/// A rate limit and a concurrency limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub count: u32,
    pub interval_ms: u32,
    pub burst: u32,
    pub concurrency: u32,
}

/// A confirmed publish.
#[derive(Debug)]
pub(super) struct Confirm {
    pub sequence: u64,
    /// The body that the message must have, or `None` if the publish kept an earlier body.
    pub body: Option<String>,
}

/// A delivery that a worker processed.
#[derive(Debug)]
pub(super) struct Run {
    pub sequence: u64,
    pub body: String,
    /// The number of the attempt, starting at 1.
    pub attempt: u32,
    /// The event that the worker's settlement causes if it succeeds.
    pub settlement: HistoryEventKind,
    /// The reason that the worker gave for a failure, or an empty string.
    pub reason: String,
    /// Whether the server confirmed the settlement. An unconfirmed settlement may still have taken effect.
    pub is_confirmed: bool,
}
