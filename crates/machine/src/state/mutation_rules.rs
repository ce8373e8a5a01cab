//! Decides what a recall, reschedule, expiry, retry or move does to one message, without changing it.
//!
//! Requests by handle, by ID and by filter all decide here, and so do dry runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::contents::Entry;
use super::held::Held;
use super::messages::{self, Located, MessageState};
use super::queue::{Load, Queue};
use super::queues::Queues;
use super::recall_patterns::RecallPatterns;
use super::topology::Topology;
use super::versions::{Arrival, LOOKUP_BYTES, Replacements};
use super::{id_index, message_records};
use crate::command::{Mutation, Overflow, Reschedule};
use crate::limits::CONFLICTS_MAX;
use crate::record::{DeathReason, MessageRecord, MutationOutcome};
use crate::store::{StoreRead, StoreResult, Table, corrupt};

/// The operation to apply to each selected message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation {
    Mutate(Mutation),
    /// Move the message to the queue with this ID.
    Move(u64),
}

/// A request to change the messages that one queue shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub queue_id: u64,
    pub operation: Operation,
    /// Whether leases may be revoked.
    pub revoke: bool,
    pub recall_pattern: Option<&'a str>,
}

/// The state that a decision depends on.
pub(crate) struct Context<'a, S> {
    pub store: &'a S,
    pub queues: &'a Queues,
    pub topology: &'a Topology,
    pub patterns: &'a mut RecallPatterns,
    pub now_ms: u64,
    pub reserved: &'a Reserved,
    /// The total size of the messages read.
    pub bytes_read: &'a mut u64,
}

/// The effects of the changes that have been decided, but not applied.
#[derive(Debug, Default)]
pub(crate) struct Reserved {
    /// The added load, by queue ID.
    loads: BTreeMap<u64, Load>,
    /// The newest version that arrives, by queue ID and hash of the message ID.
    versions: BTreeMap<(u64, u64), u64>,
}

impl Reserved {
    pub fn add(&mut self, change: &Change) {
        let Some(Admission { queue_id, load, contested_version }) = change.admission else { return };
        if let Some(load) = load {
            self.loads.entry(queue_id).or_default().add(load);
        }
        if let Some(version) = contested_version {
            let newest = self.versions.entry((queue_id, change.found.ticket.message_id)).or_default();
            *newest = version.max(*newest);
        }
    }

    /// Returns whether a message's own conflict action would discard it in favor of one that arrives before it.
    fn keeps_out(&self, arrival: &Arrival<'_>, hash: u64) -> bool {
        let Arrival { queue, row, version, .. } = *arrival;
        let earlier = self.versions.get(&(queue.id, hash)).filter(|_| row.on_conflict_in(queue.id).is_some());
        earlier.is_some_and(|earlier| *earlier > version || !row.replaces_in(queue.id))
    }
}

/// The effect of a retry or move on the queue in which the message is to run.
#[derive(Debug, Clone, Copy)]
struct Admission {
    queue_id: u64,
    /// The load that starts to count toward the queue's limits, unless it already does.
    load: Option<Load>,
    /// The message's version, if other failed jobs with its ID may follow it.
    contested_version: Option<u64>,
}

/// A change that may be applied.
#[derive(Debug)]
pub(crate) struct Change {
    /// The ID of the queue that stores the message.
    pub queue_id: u64,
    pub found: Located,
    pub action: Action,
    /// For each destination of a held message, its replacements there. It is empty if there are none at all.
    pub replacements: Vec<Option<Replacements>>,
    admission: Option<Admission>,
}

/// The effect of a [`Change`].
#[derive(Debug)]
pub(crate) enum Action {
    Recall,
    Reschedule(Reschedule),
    Expire,
    /// Make a failed or retained message ready in its own queue.
    Revive,
    /// Store the record, with its due time, in the queue with this ID instead.
    Move(u64, Box<MessageRecord>),
}

/// The reason that a message is left as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Skip {
    Leased,
    /// The message is in the holding queue with this ID, and out of the request's reach.
    Held(u64),
    /// Only a retry revives a failed job.
    Failed,
    /// A retry applies only to failed jobs.
    NotFailed,
    /// The message is delayed by its TTL, which a reschedule would start again, and a move would ignore.
    InDelayQueue,
    Expired,
    Superseded,
    /// The queue with this name no longer exists.
    QueueMissing(String),
    /// The queue with this ID has no room.
    QueueFull(u64),
}

/// The result of [`Request::decide`].
pub(crate) type Decision = Result<Change, Skip>;

impl Change {
    /// Returns the outcome to report.
    pub fn outcome(&self) -> MutationOutcome {
        let Located { state, ticket, .. } = &self.found;
        match self.action {
            _ if *state == MessageState::Leased => MutationOutcome::Revoked,
            // The job lives on in its replacement, which a handler may have received, or may still receive.
            _ if !self.replacements.is_empty() => MutationOutcome::Replaced,
            Action::Recall if ticket.lease_lost => MutationOutcome::Revoked,
            Action::Recall if ticket.was_received() && self.found.can_retry() => MutationOutcome::Failed,
            Action::Recall if ticket.may_be_received() => MutationOutcome::RetryCancelled,
            _ => MutationOutcome::Done,
        }
    }
}

impl Request<'_> {
    pub fn is_retry(&self) -> bool {
        matches!(self.operation, Operation::Mutate(Mutation::Retry(_)))
    }

    /// Returns the new due time if the request is a reschedule.
    pub fn reschedule(&self) -> Option<Reschedule> {
        match self.operation {
            Operation::Mutate(Mutation::Reschedule(to)) => Some(to),
            _ => None,
        }
    }

    /// Decides what happens to a message.
    pub fn decide(&self, context: &mut Context<'_, impl StoreRead>, entry: &Entry) -> StoreResult<Decision> {
        let (queue_id, found) = entry.stored(self.queue_id);
        let queue = &context.queues[queue_id];
        if let Entry::Held(held) = entry {
            let applies = matches!(self.operation, Operation::Mutate(Mutation::Recall(_) | Mutation::Reschedule(_)));
            // Without the permission check, a user could bind a queue for a moment, and destroy the messages that an
            // alternate exchange or a later binding would have received.
            if !applies || held.destinations.len() > 1 || !context.patterns.allows(self.recall_pattern, &queue.name) {
                return Ok(Err(Skip::Held(queue_id)));
            }
        }
        let replacements = self.replacements(context, entry)?;
        if self.is_retry() && !found.can_retry() {
            return Ok(Err(Skip::NotFailed));
        }
        if found.state == MessageState::Leased && (!self.revoke || self.is_retry()) {
            return Ok(Err(Skip::Leased));
        }
        let is_delayed =
            found.state == MessageState::Ready && queue.settings().amqp.is_some() && queue.awaits_expiry(&found.ticket);
        let action = match self.operation {
            Operation::Mutate(Mutation::Recall(_)) => Action::Recall,
            Operation::Mutate(Mutation::Reschedule(_) | Mutation::ExpireNow(_)) if found.has_failed() => {
                return Ok(Err(Skip::Failed));
            }
            Operation::Mutate(Mutation::Reschedule(_)) if is_delayed => return Ok(Err(Skip::InDelayQueue)),
            Operation::Mutate(Mutation::Reschedule(_)) if !replacements.is_empty() => return Ok(Err(Skip::Superseded)),
            Operation::Mutate(Mutation::Reschedule(to)) => Action::Reschedule(to),
            Operation::Mutate(Mutation::ExpireNow(_)) => Action::Expire,
            Operation::Mutate(Mutation::Retry(_)) => return decide_arrival(context, queue_id, found, None),
            Operation::Move(target) if is_delayed && !context.queues[target].may_delay() => {
                return Ok(Err(Skip::InDelayQueue));
            }
            Operation::Move(target) => return decide_arrival(context, queue_id, found, Some(target)),
        };
        Ok(Ok(Change { queue_id, found: found.clone(), action, replacements, admission: None }))
    }

    /// Returns [`Change::replacements`]. In the holding queue, they matter only to a recall.
    pub fn replacements(
        &self,
        context: &mut Context<'_, impl StoreRead>,
        entry: &Entry,
    ) -> StoreResult<Vec<Option<Replacements>>> {
        let Context { store, queues, topology, now_ms, .. } = *context;
        let is_recall = matches!(self.operation, Operation::Mutate(Mutation::Recall(_)));
        let own = match entry {
            Entry::Own(found) if is_recall && found.ticket.routes_due && found.ticket.message_id != 0 => {
                Held::read(store, topology, &queues[self.queue_id], found, context.bytes_read)?
            }
            _ => None,
        };
        let held = match (entry, &own) {
            (Entry::Held(held), _) => held.as_ref(),
            (_, Some(held)) => held,
            _ => return Ok(Vec::new()),
        };
        let version = held.row.version_or(held.found.position.sequence);
        let mut replacements = Vec::new();
        for queue in held.destinations.iter().filter_map(|id| queues.live(*id)) {
            let arrival = Arrival { queue, row: &held.row, version, now_ms };
            replacements.push(arrival.replacements(store, context.patterns, context.bytes_read)?);
        }
        Ok(if replacements.iter().any(Option::is_some) { replacements } else { Vec::new() })
    }
}

/// Decides whether a message may arrive in the queue `to`. Without `to`, a failed job returns to the queue in which it
/// failed. It is not routed through its exchange again, because the other bound queues have already received it.
///
/// A message that could not run there stays where it is, so that neither a retry nor a move deletes it.
fn decide_arrival(
    context: &mut Context<'_, impl StoreRead>,
    queue_id: u64,
    found: &Located,
    to: Option<u64>,
) -> StoreResult<Decision> {
    let Context { store, queues, now_ms, reserved, .. } = *context;
    let sequence = found.position.sequence;
    *context.bytes_read = context.bytes_read.saturating_add(found.ticket.read_bytes());
    let missing = || corrupt(Table::Messages, format!("indexed message {sequence} of queue {queue_id} is missing"));
    let mut row =
        Arc::unwrap_or_clone(message_records::read(store, queue_id, sequence, &found.ticket)?.ok_or_else(missing)?);
    let has_failed_here = found.state.is_parked()
        && !messages::read_parked(store, &queues[queue_id], sequence)?.is_some_and(|it| it.passes_on());
    let target = match (to, row.failure()) {
        (Some(target), _) => target,
        (None, Some(death)) if !has_failed_here => match queues.find(&death.queue) {
            Some(origin) => origin.id,
            None => return Ok(Err(Skip::QueueMissing(death.queue.clone()))),
        },
        (None, _) => queue_id,
    };
    row.preserve_version(sequence);
    if target != queue_id {
        row.confine_action(queue_id);
        if found.ticket.is_dead_letter {
            row.restore_deadline();
        }
    }
    if is_late(found, &row, target != queue_id, now_ms) {
        return Ok(Err(Skip::Expired));
    }
    let arrival = Arrival { queue: &queues[target], row: &row, version: row.version, now_ms };
    if arrival.superseded_by(store, context.patterns, context.bytes_read)?.is_some()
        || arrival.is_kept_out(store, context.bytes_read)?
        || reserved.keeps_out(&arrival, found.ticket.message_id)
    {
        return Ok(Err(Skip::Superseded));
    }
    let may_conflict = found.can_retry() && found.ticket.message_id != 0 && queues[target].newest_version() != 0;
    let namesakes =
        if may_conflict { failed_namesakes(context, &queues[queue_id], found, row.version)? } else { Vec::new() };
    // The retry of a newer replacement would delete this job, possibly within the same request.
    if namesakes.iter().any(|(other, newer)| {
        newer.replaces_in(target)
            && (target == queue_id || newer.conflict_queue == target)
            && !is_late(other, newer, target != queue_id, now_ms)
            && arrival.yields_to(other.position.sequence, newer, context.patterns)
    }) {
        return Ok(Err(Skip::Superseded));
    }
    let contested_version = (!namesakes.is_empty()).then_some(row.version);
    // A retry does not inherit a delay from the dead-letter queue. But a job that overflowed may not be due yet.
    let has_overflowed = row.failure().is_some_and(|death| death.reason() == DeathReason::Overflow);
    row.due_at_ms = if to.is_none() && !has_overflowed { now_ms } else { found.position.due_at_ms };
    let (action, load) = if to.is_none() && target == queue_id {
        // Retained dead letters already count toward the limits of a queue that does not evict.
        let is_counted =
            found.state == MessageState::Retained && queues[target].settings().overflow() == Overflow::Reject;
        (Action::Revive, (!is_counted).then(|| Load::from(&found.ticket)))
    } else {
        let load = Load::single(found.ticket.bytes, row.extra_bytes());
        (Action::Move(target, Box::new(row)), Some(load))
    };
    if let Some(mut load) = load {
        load.add(reserved.loads.get(&target).copied().unwrap_or_default());
        // Making room could evict messages that the same request has just stored.
        if !queues[target].fits(load, Load::default()) {
            return Ok(Err(Skip::QueueFull(target)));
        }
    }
    let admission = Some(Admission { queue_id: target, load, contested_version });
    Ok(Ok(Change { queue_id, found: found.clone(), action, replacements: Vec::new(), admission }))
}

/// Returns the other failed jobs of a queue that have the ID of `found` and a sequence number above `after`.
fn failed_namesakes(
    context: &mut Context<'_, impl StoreRead>,
    queue: &Queue,
    found: &Located,
    after: u64,
) -> StoreResult<Vec<(Located, Arc<MessageRecord>)>> {
    let hash = found.ticket.message_id;
    let indexes = [
        (queue.has_dead_letters(), hash),
        (queue.counts().retained > 0, id_index::retained_hash(hash)),
        (queue.counts().failed > 0, id_index::failed_hash(hash)),
    ];
    let mut namesakes = Vec::new();
    for (_, hash) in indexes.into_iter().filter(|(is_used, _)| *is_used) {
        for sequence in id_index::scan(context.store, queue, hash, after, CONFLICTS_MAX)? {
            if sequence != found.position.sequence
                && let Some(other) = messages::locate(context.store, queue, sequence)?.filter(Located::can_retry)
                && let Some(row) = message_records::read(context.store, queue.id, sequence, &other.ticket)?
            {
                *context.bytes_read = context.bytes_read.saturating_add(LOOKUP_BYTES.max(other.ticket.read_bytes()));
                namesakes.push((other, row));
            }
        }
    }
    Ok(namesakes)
}

/// Returns whether the deadline of a job has passed. A dead letter has that of its failure again if it leaves its queue.
fn is_late(found: &Located, row: &MessageRecord, leaves: bool, now_ms: u64) -> bool {
    let failure = row.moved_from.as_ref().filter(|_| leaves && found.ticket.is_dead_letter);
    let deadline_ms = failure.map_or(row.published_expiry_ms, |from| from.expires_at_ms);
    found.ticket.is_expired(now_ms) || (1..=now_ms).contains(&deadline_ms)
}
