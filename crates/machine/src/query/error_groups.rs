//! Counts the messages in each error group, in bounded steps.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::browse::Browse;
use super::machine::Machine;
use super::message_lookup::MessageView;
use crate::command::Filter;
use crate::error_pattern::error_pattern;
use crate::state::last_failures::LastFailure;
use crate::state::{MessageState, Queue};
use crate::store::{StoreRead, StoreResult};

/// The maximum number of groups. Each takes up to about 1.5 KiB.
const GROUPS_MAX: usize = 1000;
/// The work of one step. A unit is a queue, a message or [`BYTES_PER_UNIT`] bytes.
const STEP_UNITS: u64 = 250;
const BYTES_PER_UNIT: u64 = 4096;
/// A message that is released, delivered or given up on moves toward the start, so it is not counted twice.
const STATES: [MessageState; 5] =
    [MessageState::Failed, MessageState::Retained, MessageState::Leased, MessageState::Ready, MessageState::Scheduled];

/// The messages in one queue whose last failures have the same origin, reason and error pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorGroup {
    /// The queue that holds the messages.
    pub queue: String,
    /// The start of the error, with `*` in place of numbers and IDs.
    pub pattern: String,
    /// The number of messages.
    pub messages: u64,
    /// The cluster time of the oldest failure.
    pub first_at_ms: u64,
    /// The newest failure.
    pub latest: LastFailure,
    /// The sequence number of the message with the newest failure.
    pub latest_sequence: u64,
}

/// A scan that groups the messages of one queue, or of all queues.
#[derive(Debug)]
pub struct ErrorScan {
    /// The number of messages read.
    pub examined: u64,
    /// The number of failures that are in no group, because there are too many groups.
    pub ungrouped: u64,
    /// The number of queues that the user may list but not browse.
    pub queues_skipped: u64,
    /// Whether messages changed their state, due time or queue between two steps, so that some may not have been counted.
    pub may_be_incomplete: bool,
    /// The result of [`Self::activity`] after the previous step.
    last_activity: Option<[u64; 6]>,
    /// The number of messages that had moved between queues at the first step.
    departures: Option<u64>,
    /// The names of the queues that have not been started.
    queues: (Bound<String>, Bound<String>),
    states: Vec<MessageState>,
    retrying: bool,
    /// The next page of each remaining state of the current queue, in reverse order.
    pending: Vec<Browse>,
    groups: BTreeMap<(String, u64), ErrorGroup>,
}

impl ErrorScan {
    /// Starts a scan of the messages in `states`, or in all states if it is empty. See also [`Filter::retrying`].
    pub fn new(queue: Option<String>, states: &[MessageState], retrying: bool) -> ErrorScan {
        let bound = queue.map_or(Bound::Unbounded, Bound::Included);
        let is_wanted = |state: &MessageState| {
            (states.is_empty() || states.contains(state))
                && (!retrying || matches!(state, MessageState::Scheduled | MessageState::Ready))
        };
        ErrorScan {
            examined: 0,
            ungrouped: 0,
            queues_skipped: 0,
            may_be_incomplete: false,
            last_activity: None,
            departures: None,
            queues: (bound.clone(), bound),
            states: STATES.into_iter().filter(is_wanted).collect(),
            retrying,
            pending: Vec::new(),
            groups: BTreeMap::new(),
        }
    }

    /// Does a bounded amount of work in the queues that `may_browse` accepts. Returns whether the scan is complete.
    pub fn step(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        may_list: impl Fn(&str) -> bool,
        may_browse: impl Fn(&str) -> bool,
    ) -> StoreResult<bool> {
        let queues = &machine.state.queues;
        let mut units = 0;
        // A message can move to a queue that has been read already.
        let spans_queues = self.queues.1 == Bound::Unbounded;
        let departures = || -> u64 {
            let senders = queues.unordered().filter(|it| it.departures() > 0 && may_browse(&it.name));
            if spans_queues { senders.map(Queue::departures).sum() } else { 0 }
        };
        let at_start = *self.departures.get_or_insert_with(departures);
        self.may_be_incomplete |= self.activity(machine) != self.last_activity;
        while units < STEP_UNITS {
            units += 1;
            let Some(browse) = self.pending.pop() else {
                let Some((name, _)) = queues.names().range(self.queues.clone()).next() else {
                    self.may_be_incomplete |= departures() != at_start;
                    return Ok(true);
                };
                self.start(name);
                continue;
            };
            if !may_browse(&browse.queue) {
                self.queues_skipped += u64::from(may_list(&browse.queue));
                self.pending.clear();
                continue;
            }
            let Some(queue) = queues.find(&browse.queue).filter(|it| count(it, browse.state) > 0) else { continue };
            units += count(queue, browse.state) + queue.counts().bytes / BYTES_PER_UNIT;
            // The cursor is refused if the queue has been replaced by another one with its name.
            let Ok(page) = machine.browse(store, &browse)? else { continue };
            page.messages.into_iter().for_each(|view| self.add(&browse.queue, view));
            self.pending.extend(page.next.map(|cursor| Browse { cursor, ..browse }));
        }
        self.last_activity = self.activity(machine);
        Ok(false)
    }

    /// Returns numbers that change when a message changes its state or due time in the queue that is partly read, if any.
    fn activity(&self, machine: &Machine) -> Option<[u64; 6]> {
        let queue = machine.state.queues.find(&self.pending.last()?.queue)?;
        let totals = &queue.totals;
        // A removal must not hide that another message has become ready.
        let ready = queue.counts().ready + totals.expired + totals.overflowed + totals.recalled;
        Some([totals.delivered, totals.returned, totals.rejected, totals.moved, queue.reschedules, ready])
    }

    /// Returns the groups, largest first.
    pub fn into_groups(self) -> Vec<ErrorGroup> {
        let mut groups: Vec<_> = self.groups.into_values().collect();
        groups.sort_by_key(|group| Reverse((group.messages, group.latest.at_ms)));
        groups
    }

    fn start(&mut self, queue: &str) {
        self.queues.0 = Bound::Excluded(queue.to_owned());
        self.pending.extend(self.states.iter().rev().map(|&state| Browse {
            queue: queue.to_owned(),
            state,
            filter: Filter { retrying: self.retrying, ..Filter::default() },
            cursor: Bytes::new(),
            limit: STEP_UNITS as usize,
            with_bodies: false,
        }));
    }

    fn add(&mut self, queue: &str, view: MessageView) {
        self.examined += 1;
        let Some(failure) = view.last_failure else { return };
        let key = (queue.to_owned(), failure.error_group);
        if self.groups.len() == GROUPS_MAX && !self.groups.contains_key(&key) {
            self.ungrouped += 1;
            return;
        }
        let group = self.groups.entry(key).or_insert_with(|| ErrorGroup {
            queue: queue.to_owned(),
            pattern: error_pattern(&failure.error),
            messages: 0,
            first_at_ms: failure.at_ms,
            latest: failure.clone(),
            latest_sequence: view.sequence,
        });
        group.messages += 1;
        group.first_at_ms = group.first_at_ms.min(failure.at_ms);
        if failure.at_ms >= group.latest.at_ms {
            group.latest = failure;
            group.latest_sequence = view.sequence;
        }
    }
}

fn count(queue: &Queue, state: MessageState) -> u64 {
    let counts = queue.counts();
    match state {
        MessageState::Scheduled => counts.scheduled,
        MessageState::Ready => counts.ready,
        MessageState::Leased => counts.leased,
        MessageState::Retained => counts.retained,
        MessageState::Failed => counts.failed,
    }
}
