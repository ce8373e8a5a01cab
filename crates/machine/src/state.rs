//! What the machine holds in memory: queues, consumers and leases, each also a row in the store.
//!
//! All of it is a function of the rows: a machine opened from them goes on exactly as the one that wrote them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::command::{DeclareQueue, QueueSettings};
use crate::ending::Endings;
use crate::key::Position;
use crate::owner::Owner;
use crate::ready::Lane;
use crate::record::{ConsumerRecord, Counts, LeaseRecord, QueueRecord, Ticket, Totals};
use crate::sorted_map::SortedMap;
use crate::store::{Store, StoreError};

/// The place of a consumer among those of its queue: by its priority, the highest first, and its key.
type Place = (Reverse<i32>, u64);

/// A queue.
#[derive(Debug)]
pub(crate) struct Queue {
    pub id: u64,
    pub name: String,
    pub settings: QueueSettings,
    /// See [`QueueRecord::declared`].
    pub declared: Option<QueueSettings>,
    pub created_at_ms: u64,
    pub counts: Counts,
    pub totals: Totals,
    lanes: BTreeMap<Reverse<u8>, Lane>,
    pub leases: SortedMap<u64, LeaseRecord>,
    /// All consumers, attached or not.
    pub consumers: BTreeSet<u64>,
    /// Those attached and with credit left.
    available: BTreeSet<Place>,
    /// Of those: the ones that hold nothing.
    idle: BTreeSet<Place>,
    last_served: u64,
    pub deleted: bool,
    pub swept_below: u64,
    /// With a single active consumer: which; 0: none.
    pub active_consumer: u64,
    pub dedupe_entries: u64,
    /// When its idle timer fires, in elapsed time; 0: it has none.
    pub idle_timer_ms: u64,
    /// That timer stands in `Windows`.
    pub idle_in_windows: bool,
    pub endings: Endings,
    /// See [`QueueRecord::last_moved_ms`].
    pub last_moved_ms: u64,
    /// The user who declared it.
    pub owner: Owner,
    /// See [`QueueRecord::is_behind`].
    pub is_behind: bool,
    /// See [`QueueRecord::deaths_postponed`].
    pub deaths_postponed: u64,
    /// See [`QueueRecord::declared_with`].
    pub declared_with: String,
    /// See [`QueueRecord::ready_bytes`].
    pub ready_bytes: u64,
    /// The key of its keeper, which is not among its consumers; 0: it has none.
    pub keeper: u64,
    /// Those of its consumers that are [cancelled](crate::SetCredit::cancel).
    pub cancelled: BTreeSet<u64>,
    /// Its row is to be written at the end of the entry.
    pub is_changed: bool,
}

impl Queue {
    pub fn new(id: u64, declaration: DeclareQueue, owner: Owner, created_at_ms: u64) -> Queue {
        let DeclareQueue { queue: name, settings, declared_with, .. } = declaration;
        let record = QueueRecord { name, settings, declared_with, created_at_ms, ..QueueRecord::default() };
        Queue::restore(id, record, owner)
    }

    /// A queue as it was stored; leases and consumers are added by the caller.
    pub fn restore(id: u64, record: QueueRecord, owner: Owner) -> Queue {
        let lanes = record
            .lanes
            .iter()
            .map(|lane| (Reverse(u8::try_from(lane.priority).unwrap_or(u8::MAX)), Lane::restore(id, lane)));
        Queue {
            id,
            lanes: lanes.collect(),
            name: record.name,
            settings: record.settings,
            declared: record.declared,
            created_at_ms: record.created_at_ms,
            counts: record.counts,
            totals: record.totals,
            leases: SortedMap::default(),
            consumers: BTreeSet::new(),
            available: BTreeSet::new(),
            idle: BTreeSet::new(),
            last_served: record.last_served,
            deleted: record.deleted,
            swept_below: record.swept_below,
            active_consumer: record.active_consumer,
            dedupe_entries: record.dedupe_entries,
            idle_timer_ms: record.idle_timer_ms,
            idle_in_windows: record.idle_in_windows,
            endings: Endings::restore(record.endings),
            last_moved_ms: record.last_moved_ms,
            owner,
            is_behind: record.is_behind,
            deaths_postponed: record.deaths_postponed,
            declared_with: record.declared_with,
            ready_bytes: record.ready_bytes,
            keeper: 0,
            cancelled: BTreeSet::new(),
            is_changed: false,
        }
    }

    pub fn record(&self) -> QueueRecord {
        QueueRecord {
            name: self.name.clone(),
            settings: self.settings.clone(),
            created_at_ms: self.created_at_ms,
            counts: self.counts,
            totals: self.totals,
            lanes: self.lanes.values().map(Lane::record).collect(),
            last_served: self.last_served,
            deleted: self.deleted,
            swept_below: self.swept_below,
            active_consumer: self.active_consumer,
            dedupe_entries: self.dedupe_entries,
            idle_timer_ms: self.idle_timer_ms,
            idle_in_windows: self.idle_in_windows,
            endings: self.endings.noted(),
            last_moved_ms: self.last_moved_ms,
            owner: self.owner.name().to_owned(),
            declared: self.declared.clone(),
            is_behind: self.is_behind,
            deaths_postponed: self.deaths_postponed,
            declared_with: self.declared_with.clone(),
            ready_bytes: self.ready_bytes,
        }
    }

    /// True if it was deleted, and nothing that is left of it is needed any more.
    pub fn is_to_be_swept(&self) -> bool {
        self.deleted && self.deaths_postponed == 0
    }

    /// True if it holds a message, in any state.
    pub fn has_messages(&self) -> bool {
        self.counts.scheduled + self.counts.ready + self.counts.leased > 0
    }

    /// A priority, lowered to the queue's highest.
    pub fn clamped(&self, priority: u32) -> u8 {
        let highest = self.settings.priority_max.unwrap_or(u8::MAX.into()).min(u8::MAX.into());
        u8::try_from(priority.min(highest)).unwrap_or(u8::MAX)
    }

    /// True if a message stands ready that may be delivered.
    pub fn has_deliverable(&self) -> bool {
        !self.settings.paused && !self.lanes.is_empty()
    }

    /// The lowest priority of the deliverable messages.
    pub fn lowest_lane(&self) -> Option<Reverse<u8>> {
        self.lanes.last_key_value().map(|(priority, _)| *priority)
    }

    /// The lanes' priorities and where their rows begin, in the order of delivery.
    pub fn lane_heads(&self) -> impl Iterator<Item = (u8, Position)> {
        self.lanes.iter().map(|(priority, lane)| (priority.0, lane.head()))
    }

    /// Since when the message that is ready for longest has been. Those that wait for others of their ordering group do not
    /// count. Of `reads`, which counts down, nothing may be left: then it may be told as earlier than it is.
    pub fn ready_since_ms(&mut self, store: &impl Store, reads: &mut usize) -> Result<Option<u64>, StoreError> {
        let mut since = None;
        for lane in self.lanes.values_mut() {
            let first = if lane.is_at_hand() || *reads > 0 {
                *reads -= usize::from(!lane.is_at_hand());
                lane.first(store)?
            } else {
                Some(lane.head())
            };
            since = since.into_iter().chain(first.map(|first| first.ready_at_ms)).min();
        }
        Ok(since)
    }

    /// Adds a ready message.
    pub fn put_ready(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        let priority = priority_of(&ticket);
        self.lanes
            .entry(Reverse(priority))
            .or_insert_with(|| Lane::new(self.id, priority, position))
            .put(store, position, ticket);
        self.count_ready(&ticket);
    }

    /// Counts a message that has become ready.
    pub fn count_ready(&mut self, ticket: &Ticket) {
        self.counts.ready += 1;
        if self.settings.ready_bytes_max > 0 {
            self.ready_bytes = self.ready_bytes.saturating_add(ticket.bytes);
        }
    }

    /// Counts one that is so no more. It may have been so before its bytes were counted: then too few are, until none is ready.
    pub fn uncount_ready(&mut self, ticket: &Ticket) {
        self.counts.ready -= 1;
        self.ready_bytes = self.ready_bytes.saturating_sub(ticket.bytes);
    }

    /// Takes the ready message whose turn it is.
    pub fn take_ready(
        &mut self,
        store: &mut impl Store,
        now_ms: u64,
    ) -> Result<Option<(Position, Ticket)>, StoreError> {
        let next = match self.settings.aging_ms {
            0 => self.lanes.first_key_value().map(|(priority, _)| *priority),
            aging_ms => self.first_by_age(store, now_ms, aging_ms)?,
        };
        self.take_from(store, next)
    }

    /// Takes the first ready message of the lowest priority.
    pub fn take_lowest(&mut self, store: &mut impl Store) -> Result<Option<(Position, Ticket)>, StoreError> {
        let lowest = self.lowest_lane();
        self.take_from(store, lowest)
    }

    fn take_from(
        &mut self,
        store: &mut impl Store,
        priority: Option<Reverse<u8>>,
    ) -> Result<Option<(Position, Ticket)>, StoreError> {
        let Some(lane) = priority.and_then(|priority| self.lanes.get_mut(&priority)) else { return Ok(None) };
        let first = lane.take_first(store)?;
        if lane.is_empty()
            && let Some(priority) = priority
        {
            self.lanes.remove(&priority);
        }
        if let Some((_, ticket)) = &first {
            self.uncount_ready(ticket);
        }
        Ok(first)
    }

    /// The lane whose first message has, with what it gained by waiting, the highest priority.
    fn first_by_age(
        &mut self,
        store: &impl Store,
        now_ms: u64,
        aging_ms: u64,
    ) -> Result<Option<Reverse<u8>>, StoreError> {
        let mut best = None;
        for (priority, lane) in &mut self.lanes {
            let Some(first) = lane.first(store)? else { continue };
            let gained = now_ms.saturating_sub(first.ready_at_ms) / aging_ms;
            let effective = u64::from(priority.0).saturating_add(gained).min(u8::MAX.into());
            best = best.max(Some((effective, Reverse(first), *priority)));
        }
        Ok(best.map(|(_, _, priority)| priority))
    }

    /// Takes one certain ready message.
    pub fn remove_ready(&mut self, store: &mut impl Store, position: Position, ticket: &Ticket) {
        let priority = Reverse(priority_of(ticket));
        if let Some(lane) = self.lanes.get_mut(&priority) {
            lane.remove(store, position);
            if lane.is_empty() {
                self.lanes.remove(&priority);
            }
            self.uncount_ready(ticket);
        }
    }

    /// Takes in a consumer, or its keeper.
    pub fn add_consumer(&mut self, key: u64, consumer: &Consumer) {
        if consumer.keeper {
            self.keeper = key;
        } else {
            self.consumers.insert(key);
            note(&mut self.cancelled, key, consumer.cancelled);
        }
    }

    /// The keys of its consumers that are not cancelled.
    pub fn takers(&self) -> impl Iterator<Item = u64> {
        self.consumers.difference(&self.cancelled).copied()
    }

    /// How many those are.
    pub fn taker_count(&self) -> u64 {
        (self.consumers.len() - self.cancelled.len()) as u64
    }

    /// Notes whether this consumer can take another message.
    pub fn set_available(&mut self, key: u64, consumer: &Consumer) {
        let has_credit = consumer.held.len() < consumer.credit as usize;
        let takes = !consumer.keeper && !consumer.cancelled;
        let is_available = consumer.is_attached() && has_credit && !consumer.holds_alone && takes;
        let place = (Reverse(consumer.priority), key);
        note(&mut self.available, place, is_available);
        note(&mut self.idle, place, is_available && consumer.held.is_empty());
    }

    /// Takes a consumer out of the turns, before its priority changes, or it is removed.
    pub fn pass_over(&mut self, key: u64, priority: i32) {
        let place = (Reverse(priority), key);
        self.available.remove(&place);
        self.idle.remove(&place);
    }

    /// True if a consumer may be given a message.
    pub fn has_available(&self) -> bool {
        if self.settings.paused {
            return false;
        }
        if self.settings.single_active_consumer {
            return self.available.contains(&self.active_place());
        }
        !self.available.is_empty()
    }

    /// Where one consumer gets everything, none has a priority.
    fn active_place(&self) -> Place {
        (Reverse(0), self.active_consumer)
    }

    /// The next consumer in turn that can take this message.
    pub fn next_consumer(&mut self, ticket: &Ticket) -> Option<u64> {
        if !self.has_available() {
            return None;
        }
        let takers = if ticket.alone { &self.idle } else { &self.available };
        if self.settings.single_active_consumer {
            return takers.get(&self.active_place()).map(|(_, key)| *key);
        }
        let (highest, _) = *takers.first()?;
        let after_last = (highest, self.last_served.saturating_add(1))..=(highest, u64::MAX);
        let (_, next) = *takers.range(after_last).next().or(takers.first())?;
        self.last_served = next;
        Some(next)
    }
}

/// A consumer's session.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub consumer_id: String,
    pub queue: u64,
    pub attachment: u64,
    pub credit: u32,
    pub session_timeout_ms: u64,
    /// In elapsed time; 0 while a stream is attached.
    pub session_deadline_ms: u64,
    /// As it attached with: see [`crate::Attach::rules`].
    pub rules: u32,
    /// Its client took it off its stream, or the stream ended with a leadership.
    pub left_in_order: bool,
    /// Its stream broke, and what it leaves counts as a try up to this token. `None`: all of it does.
    pub tried_through: Option<u64>,
    /// Whose it is; empty: nobody was told apart.
    pub user: String,
    /// For whom it counts.
    pub holder: Owner,
    /// See [`crate::Attach::priority`].
    pub priority: i32,
    /// See [`crate::Attach::exclusive`].
    pub exclusive: bool,
    /// See [`crate::Attach::keeper`].
    pub keeper: bool,
    /// See [`crate::SetCredit::cancel`].
    pub cancelled: bool,
    /// Sequences of what it holds.
    pub held: SortedMap<u64, ()>,
    /// That is a message that is delivered alone.
    pub holds_alone: bool,
}

impl Consumer {
    pub fn restore(record: ConsumerRecord, holder: Owner) -> Consumer {
        Consumer {
            consumer_id: record.consumer_id,
            queue: record.queue,
            attachment: record.attachment,
            credit: record.credit,
            session_timeout_ms: record.session_timeout_ms,
            session_deadline_ms: record.session_deadline_ms,
            rules: record.rules,
            left_in_order: record.left_in_order,
            tried_through: record.tried_through,
            user: record.user,
            holder,
            priority: record.priority,
            exclusive: record.exclusive,
            keeper: record.keeper,
            cancelled: record.cancelled,
            held: SortedMap::default(),
            holds_alone: false,
        }
    }

    pub fn record(&self) -> ConsumerRecord {
        ConsumerRecord {
            consumer_id: self.consumer_id.clone(),
            queue: self.queue,
            attachment: self.attachment,
            credit: self.credit,
            session_timeout_ms: self.session_timeout_ms,
            session_deadline_ms: self.session_deadline_ms,
            rules: self.rules,
            left_in_order: self.left_in_order,
            tried_through: self.tried_through,
            user: self.user.clone(),
            priority: self.priority,
            exclusive: self.exclusive,
            keeper: self.keeper,
            cancelled: self.cancelled,
        }
    }

    /// Takes a message.
    pub fn take(&mut self, sequence: u64, ticket: &Ticket) {
        self.held.insert(sequence, ());
        self.holds_alone |= ticket.alone;
    }

    /// True if this lease counts as a try when the session ends.
    pub fn has_tried(&self, lease: &LeaseRecord) -> bool {
        !self.left_in_order && self.tried_through.is_none_or(|last| lease.token <= last)
    }

    /// How many leases it holds or may come to hold. Lowering the credit takes none back.
    pub fn promised(&self) -> usize {
        self.held.len().max(self.credit as usize)
    }

    pub fn is_attached(&self) -> bool {
        self.session_deadline_ms == 0
    }

    /// True if its leases end with its stream, and not by the queue's lease timeout.
    pub fn keeps_leases(&self) -> bool {
        self.rules > 0
    }
}

/// Puts a consumer into a set, or takes it out.
fn note<T: Ord>(consumers: &mut BTreeSet<T>, place: T, belongs: bool) {
    if belongs {
        consumers.insert(place);
    } else {
        consumers.remove(&place);
    }
}

fn priority_of(ticket: &Ticket) -> u8 {
    u8::try_from(ticket.priority).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use crate::command::{Command, Content, DeclareQueue, Publish, PublishMessage, QueueSettings, Receive, Release};
    use crate::machine::Machine;
    use crate::store::MemoryStore;

    #[test]
    fn what_has_been_ready_for_longest_is_found_behind_what_has_expired() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let declare = DeclareQueue { queue: "q".into(), settings: QueueSettings::default(), ..Default::default() };
        machine.apply(&mut store, 50, vec![Command::adopt_current_format(), Command::DeclareQueue(declare)]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap(), [("q".to_owned(), 0)]);
        for (now_ms, priority, ttl_ms) in [(100_u64, 0, 10), (101, 9, 10), (105, 0, 0), (106, 9, 0)] {
            let content = Content { message_id: now_ms.to_string(), ..Content::default() };
            let message = PublishMessage { routing_key: "q".into(), priority, ttl_ms, content, ..Default::default() };
            let publish = Publish { messages: vec![message], producer: None };
            machine.apply(&mut store, now_ms, vec![Command::Publish(publish)]).unwrap();
        }
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 100);
        machine.apply(&mut store, 200, vec![Command::Release(Release {})]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 105);
        let mut machine = Machine::open(&store).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 105, "also after a restart");
        let receive = Receive { queue: "q".into(), messages_max: 2, ..Receive::default() };
        machine.apply(&mut store, 201, vec![Command::Receive(receive)]).unwrap();
        assert_eq!(machine.ready_since(&store, 10).unwrap()[0].1, 0);
    }
}
