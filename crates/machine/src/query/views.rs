//! Read-only views of queues, exchanges, bindings, schedules and producers.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::machine::Machine;
use crate::command::{Binding, ExchangeKind, HashProperty, QueueSettings, ScheduleDefinition, Suspension};
use crate::record::{AppliedPolicies, Counts, FiringRecord, QueueKind, Totals};
use crate::recurrence::ScheduleCalendar;
use crate::reply::Reply;
use crate::state::{Clock, Exchange, Producers, Queue, Schedule, State};
use crate::store::{Store, StoreRead, StoreResult};

/// A read-only view of a queue.
#[derive(Debug, Clone, PartialEq)]
pub struct QueueView {
    /// The queue's ID, which is never reused.
    pub id: u64,
    /// The queue's name, which is unique among existing queues.
    pub name: String,
    /// The queue's effective settings, including defaults and policies.
    pub settings: QueueSettings,
    /// The settings of the original declaration, if the queue has since been updated.
    pub original_settings: Option<Box<QueueSettings>>,
    /// The version of the latest declaration.
    pub version: u32,
    /// The policies that apply to the queue, if any.
    pub policies: Option<AppliedPolicies>,
    /// The current message counts, by state.
    pub counts: Counts,
    /// The cumulative counters since the queue was created.
    pub totals: Totals,
    /// Whether the queue is neither paused nor closed by its calendar. Its namespace may still be paused.
    pub is_open: bool,
    /// The number of ready messages that additional consumers could start, given the queue's groups and limits.
    pub deliverable: u64,
    /// Whether a message that may have crashed a consumer waits for an idle consumer.
    pub has_suspect: bool,
    /// Whether a consumer gets no messages so that it becomes idle for such a message.
    pub is_draining: bool,
    /// Whether this is an AMQP queue that has never had workers, and whose messages expire to a dead-letter target.
    pub is_delay_queue: bool,
    /// Whether the queue has a signing secret.
    pub push_signed: bool,
    /// The user who set the push URL, if any.
    pub push_owner: String,
    /// The reason why the queue must not be pushed for that user.
    pub push_suspension: Option<Suspension>,
    /// The size of the message history.
    pub history_bytes: u64,
    /// The number of consumers, including disconnected consumers whose sessions have not timed out yet. After a
    /// restore, a consumer counts only once it has attached again.
    pub consumers: u64,
    /// The cluster time at which the queue was created.
    pub created_at_ms: u64,
    /// The user who declared the queue, or empty if authentication was disabled.
    pub owner: String,
    /// Protocol-specific declaration arguments. See [`crate::DeclareQueue::declared_with`].
    pub declared_with: String,
    /// The queue's purpose.
    pub kind: QueueKind,
    /// The connection state of the queue's exclusive owner, if it has one. See [`crate::Attach::exclusive_owner`].
    pub exclusive_owner: Option<ExclusiveOwner>,
}

/// The connection state of a queue's exclusive owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExclusiveOwner {
    /// The client that owns the queue is connected.
    Attached,
    /// The client that owns the queue is disconnected. The queue is deleted unless the client reconnects within its
    /// session timeout.
    Detached,
}

/// A read-only view of an exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExchangeView {
    /// The exchange's name, which is unique among existing exchanges.
    pub name: String,
    /// The exchange type.
    pub kind: ExchangeKind,
    /// The alternate exchange, which receives unroutable messages, or empty for none.
    pub alternate: String,
    /// The name of the policy that applies to the exchange, or empty for none.
    pub policy: String,
    /// The alternate exchange from the policy. Empty if `alternate` is set.
    pub policy_alternate: String,
    /// The number of bindings that have this exchange as their source.
    pub bindings: u64,
    /// The cluster time at which the exchange was created.
    pub created_at_ms: u64,
    /// The user who declared the exchange, or empty if authentication was disabled.
    pub owner: String,
    /// Whether the exchange is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// Whether clients are forbidden to publish to the exchange.
    pub internal: bool,
    /// Whether delayed messages are routed when they become due. See [`crate::DeclareExchange::routes_when_due`].
    pub routes_when_due: bool,
    /// The header that a consistent-hash exchange hashes, or empty for none.
    pub hash_header: String,
    /// The property that a consistent-hash exchange hashes.
    pub hash_property: HashProperty,
    /// Protocol-specific declaration arguments. See [`crate::DeclareQueue::declared_with`].
    pub declared_with: String,
}

impl ExchangeView {
    fn new(exchange: &Exchange) -> ExchangeView {
        let declaration = &exchange.record.declaration;
        ExchangeView {
            name: declaration.exchange.clone(),
            kind: declaration.kind(),
            alternate: declaration.alternate.clone(),
            policy: exchange.record.policy.clone(),
            policy_alternate: exchange.record.policy_alternate.clone(),
            bindings: exchange.bindings.len() as u64,
            created_at_ms: exchange.record.created_at_ms,
            owner: declaration.owner.clone(),
            auto_delete: declaration.auto_delete,
            internal: declaration.internal,
            routes_when_due: declaration.routes_when_due,
            hash_header: declaration.hash_header.clone(),
            hash_property: declaration.hash_property(),
            declared_with: declaration.declared_with.clone(),
        }
    }
}

/// A read-only view of a schedule.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduleView {
    /// The schedule's name, which is unique among existing schedules.
    pub name: String,
    /// The schedule's definition, with defaults filled in.
    pub definition: ScheduleDefinition,
    /// The highest version that the schedule was declared with.
    pub version: u32,
    /// The calendar that the definition names, for a [`preview`](crate::preview) of later due times.
    pub calendar: Option<ScheduleCalendar>,
    /// Whether the calendar skips all of the remaining occurrences.
    pub is_dormant: bool,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// The next due time, or 0 if the schedule is finished or paused.
    pub next_due_ms: u64,
    /// The due times of pending firings that were carried over when the schedule was redefined.
    pub held_due_ms: Vec<u64>,
    /// The number of times that the schedule has fired.
    pub fired: u64,
    /// The number of firings that remain until `firings_max` is reached, or `None` if there is no limit.
    pub firings_left: Option<u32>,
    /// The number of times that the schedule has skipped one or more firings.
    pub skipped: u64,
    /// The cluster time at which the schedule was created.
    pub created_at_ms: u64,
    /// The user who last declared the schedule, or empty if authentication was disabled.
    pub owner: String,
    /// The reason why the schedule must not fire for that user.
    pub suspension: Option<Suspension>,
    /// The most recent firings, oldest first.
    pub history: Vec<FiringRecord>,
    /// The next due times.
    pub upcoming: Vec<u64>,
}

impl ScheduleView {
    pub(super) fn new(schedule: &Schedule, clock: &Clock) -> ScheduleView {
        let row = schedule.row();
        ScheduleView {
            name: row.name.clone(),
            definition: row.definition.clone(),
            version: row.version,
            calendar: schedule.calendar(),
            is_dormant: schedule.is_dormant(clock.now_ms()),
            paused: row.paused,
            next_due_ms: schedule.next_due_ms(clock),
            held_due_ms: row.held.iter().map(|held| held.due_ms).collect(),
            fired: row.fired,
            firings_left: schedule.firings_left(),
            skipped: row.skipped,
            created_at_ms: row.created_at_ms,
            owner: row.owner.clone(),
            suspension: Suspension::from_stored(row.suspension),
            history: Vec::new(),
            upcoming: Vec::new(),
        }
    }
}

/// A read-only view of a producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerView {
    /// The sequence number of the producer's last command.
    pub last_sequence: u64,
    /// The sequence number of the oldest command whose reply is still stored for retries.
    pub oldest_sequence: u64,
    /// The cluster time of the producer's last command.
    pub last_seen_ms: u64,
    /// Whether the producer has been closed. New commands from a closed producer are rejected. See
    /// [`ProducerSequence::close_on_error`](crate::ProducerSequence::close_on_error).
    pub has_ended: bool,
    /// The last position that was stored, or empty if there is none.
    pub position: Bytes,
}

impl Machine {
    /// Returns a queue by name.
    pub fn queue(&self, name: &str) -> Option<QueueView> {
        self.state.queues.find(name).map(|queue| self.queue_view(queue))
    }

    /// Returns the name of the queue with this ID, or `None` if the queue was deleted.
    pub fn queue_name(&self, id: u64) -> Option<&str> {
        self.state.queues.live(id).map(|queue| queue.name.as_str())
    }

    /// Returns the idle TTL of the queue with this ID (0 if it has no TTL), or `None` if the queue does not exist.
    pub fn idle_ttl_ms(&self, id: u64) -> Option<u64> {
        self.state.queues.live(id).map(|queue| queue.settings().idle_ttl_ms)
    }

    /// Returns up to `limit` queues whose names start with `prefix`. If `after` is set, the list resumes after that
    /// name.
    pub fn queues(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<QueueView> {
        let queues = &self.state.queues;
        ids_by_prefix(queues.names(), prefix, after, |_| true)
            .take(limit)
            .map(|id| self.queue_view(&queues[id]))
            .collect()
    }

    /// Returns the names of the first `limit` queues in sorted order, each with the time at which the queue's oldest
    /// ready message started waiting, but not before the queue last opened. The time is 0 if no message is ready, or
    /// if the queue is paused or closed.
    ///
    /// This method performs a bounded number of reads. It takes `&mut self` only to update caches.
    pub fn ready_since(&mut self, store: &impl Store, limit: usize) -> StoreResult<Vec<(String, u64)>> {
        self.state.queues.ready_since(store, &self.state.clock, limit)
    }

    fn queue_view(&self, queue: &Queue) -> QueueView {
        let exclusive_owner = queue.roster.owner().and_then(|key| self.state.consumers.get(key));
        QueueView {
            id: queue.id,
            name: queue.name.clone(),
            settings: queue.settings().clone(),
            original_settings: queue.original_settings().cloned().map(Box::new),
            version: queue.version(),
            policies: queue.policies().cloned(),
            counts: queue.counts(),
            totals: queue.totals,
            is_open: queue.is_open(&self.state.clock),
            deliverable: if self.is_paused() { 0 } else { queue.deliverable(&self.state.clock) },
            has_suspect: queue.ready.has_suspect(),
            is_draining: queue.throttle.drain.is_some_and(|drain| drain.consumer != 0),
            is_delay_queue: queue.may_delay() && (queue.settings().message_ttl_ms > 0 || queue.totals.expired > 0),
            push_signed: queue.push_record().is_some_and(|push| !push.secrets.is_empty()),
            push_owner: queue.push_record().map(|push| push.owner.clone()).unwrap_or_default(),
            push_suspension: queue.push_record().and_then(|push| Suspension::from_stored(push.suspension)),
            history_bytes: queue.history.row().bytes,
            consumers: queue.roster.reported_count(),
            created_at_ms: queue.created_at_ms,
            owner: queue.owner.name().to_owned(),
            declared_with: queue.declared_with.clone(),
            kind: queue.kind(),
            exclusive_owner: exclusive_owner.map(|exclusive_owner| {
                if exclusive_owner.is_attached() { ExclusiveOwner::Attached } else { ExclusiveOwner::Detached }
            }),
        }
    }

    /// Returns an exchange by name.
    pub fn exchange(&self, name: &str) -> Option<ExchangeView> {
        self.state.topology.exchange(self.state.topology.find(name)?).map(ExchangeView::new)
    }

    /// Returns up to `limit` exchanges whose names start with `prefix` and sort after `after`.
    pub fn exchanges(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<ExchangeView> {
        self.exchanges_where(prefix, after, limit, |_| true)
    }

    /// Like [`Self::exchanges`], but returns only the exchanges whose names pass `filter`.
    pub fn exchanges_where(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        filter: impl Fn(&str) -> bool,
    ) -> Vec<ExchangeView> {
        let ids = ids_by_prefix(self.state.topology.names(), prefix, after, filter);
        ids.filter_map(|id| self.state.topology.exchange(id).map(ExchangeView::new)).take(limit).collect()
    }

    /// Returns the bindings of the given exchange, or of all exchanges if none is given. The results are sorted by
    /// binding ID and start after the ID `after`. Returns `None` if the exchange does not exist.
    pub fn bindings<'m>(
        &'m self,
        exchange: Option<&str>,
        after: u64,
    ) -> Option<impl Iterator<Item = (u64, &'m Binding)> + use<'m>> {
        let topology = &self.state.topology;
        let from = after.saturating_add(1);
        let ids: Box<dyn Iterator<Item = &u64>> = match exchange {
            None => Box::new(topology.bindings().range(from..).map(|(id, _)| id)),
            Some(name) => Box::new(topology.exchange(topology.find(name)?)?.bindings.range(from..)),
        };
        Some(ids.filter_map(|id| Some((*id, &topology.bindings().get(id)?.binding))))
    }

    /// Returns the bindings to a queue whose IDs are greater than `after`, or `None` if the queue does not exist.
    pub fn bindings_to<'m>(
        &'m self,
        queue: &str,
        after: u64,
    ) -> Option<impl Iterator<Item = (u64, &'m Binding)> + use<'m>> {
        let queue = self.state.queues.resolve(queue).ok()?;
        Some(self.state.topology.bindings_to_queue(queue, after.saturating_add(1)))
    }

    /// Returns a schedule by name, including its history and up to `upcoming_max` upcoming due times.
    pub fn schedule(&self, name: &str, upcoming_max: usize) -> Option<ScheduleView> {
        let schedule = &self.state.schedules[*self.state.schedules.names().get(name)?];
        let view = ScheduleView::new(schedule, &self.state.clock);
        let first = Some(view.next_due_ms).filter(|due_ms| *due_ms > 0);
        let left = view.firings_left.map_or(usize::MAX, |left| (left as usize).saturating_sub(view.held_due_ms.len()));
        let upcoming_max = upcoming_max.min(left);
        let upcoming = std::iter::successors(first, |due_ms| schedule.next_after(*due_ms)).take(upcoming_max).collect();
        Some(ScheduleView { history: schedule.row().history.clone(), upcoming, ..view })
    }

    /// Returns up to `limit` schedules whose names start with `prefix` and sort after `after`. The results omit the
    /// firing history and upcoming due times.
    pub fn schedules(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<ScheduleView> {
        let State { schedules, clock, .. } = &self.state;
        ids_by_prefix(schedules.names(), prefix, after, |_| true)
            .take(limit)
            .map(|id| ScheduleView::new(&schedules[id], clock))
            .collect()
    }

    /// Returns a producer's state, or `None` if the producer is unknown or has expired. An unknown or expired producer
    /// must start at sequence number 1.
    pub fn producer(&self, store: &impl StoreRead, producer_id: &str) -> StoreResult<Option<ProducerView>> {
        let row = self.state.producers.get(store, producer_id)?;
        Ok(row.map(|row| ProducerView {
            last_sequence: row.last_sequence,
            oldest_sequence: row.oldest_retained(),
            last_seen_ms: self.state.clock.to_cluster_time(row.last_seen_ms),
            has_ended: row.has_ended,
            position: self.state.producers.positions.get(producer_id).cloned().unwrap_or_default(),
        }))
    }

    /// Returns the reply to a producer's command, unless `sequence` is unused or too old. It does not have the current
    /// state of the originals of duplicates.
    pub fn producer_reply(store: &impl StoreRead, producer_id: &str, sequence: u64) -> StoreResult<Option<Reply>> {
        Producers::reply(store, producer_id, sequence)
    }

    /// Returns the sorted, [scoped](crate::scoped_to_user) IDs of the durable producers.
    pub fn durable_producer_ids(&self) -> impl ExactSizeIterator<Item = &str> {
        self.state.producers.positions.ids()
    }
}

/// Finds the names that start with `prefix`, sort after `after` and pass `filter`. Returns their IDs in name order.
pub(super) fn ids_by_prefix<'a>(
    names: &'a BTreeMap<String, u64>,
    prefix: &'a str,
    after: Option<&'a str>,
    filter: impl Fn(&str) -> bool + 'a,
) -> impl Iterator<Item = u64> + 'a {
    let from = after.map_or(prefix, |after| after.max(prefix));
    names
        .range::<str, _>((Bound::Included(from), Bound::Unbounded))
        .filter(move |(name, _)| after.is_none_or(|after| name.as_str() > after))
        .take_while(move |(name, _)| name.starts_with(prefix))
        .filter(move |(name, _)| filter(name))
        .map(|(_, id)| *id)
}

#[cfg(test)]
mod tests {

    use crate::command::{Command, Content, DeclareQueue, Publish, PublishMessage, QueueSettings, Receive, Release};
    use crate::{Machine, MemoryStore};

    #[test]
    fn the_oldest_ready_time_skips_expired_messages() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let declare = DeclareQueue { queue: "q".into(), settings: QueueSettings::default(), ..Default::default() };
        machine.apply(&mut store, 50, vec![Command::DeclareQueue(declare)]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap(), [("q".to_owned(), 0)]);
        for (now_ms, priority, ttl_ms) in [(100_u64, 0, 10), (101, 9, 10), (105, 0, 0), (106, 9, 0)] {
            let content = Content { message_id: now_ms.to_string(), ..Content::default() };
            let message = PublishMessage { routing_key: "q".into(), priority, ttl_ms, content, ..Default::default() };
            let publish = Publish { messages: vec![message], producer: None };
            machine.apply(&mut store, now_ms, vec![Command::Publish(publish)]).unwrap();
        }
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 100);
        machine.apply(&mut store, 200, vec![Command::Release(Release::default())]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 105);
        let mut machine = Machine::open(&store).unwrap();
        assert_eq!(machine.vitals(&store, "q").unwrap().unwrap().waiting_since_ms, Some(105));
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 105, "the time must survive a restart");
        let receive = Receive { queue: "q".into(), messages_max: 2, ..Receive::default() };
        machine.apply(&mut store, 201, vec![Command::Receive(receive)]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 0);
    }
}
