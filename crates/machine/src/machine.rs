//! The machine: its state, and the way one log entry goes through it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::catalog::Catalog;
use crate::command::{
    Binding, COMMAND_FORMAT, Command, FORMAT_OF_BUDGETS, FORMAT_OF_IMPORTS, FORMAT_OF_KEEPERS, FORMAT_OF_LETTERS,
    FORMAT_OF_OUTCOMES, FORMAT_OF_PARTS, FORMAT_OF_RETRIES, FORMAT_OF_TURNS, Stamp,
};
use crate::death::PendingDeath;
use crate::key::{self, Timer};
use crate::known_counts::KnownCounts;
use crate::letter_targets::LetterTargets;
use crate::limits::{BYTES_PER_LOOK, ERRANDS_MAX, LOOKS_MAX, LOOKS_PER_COPY};
use crate::migrate::LAYOUT;
use crate::owner::{Good, Owners};
use crate::record::{
    self, ConsumerRecord, EndingRecord, ExchangeRecord, LeaseRecord, MetaRecord, ProducerRecord, QueueRecord,
    ScheduleRecord, UserRecord, ZonesRecord,
};
use crate::reply::{Applied, Effect, Refusal, Reply};
use crate::schedule::{Line, Schedule, ScheduleTargets};
use crate::state::{Consumer, Queue};
use crate::store::{Store, StoreError, StoreRead, Table};
use crate::topology::Topology;
use crate::value::Value;
use crate::view::QueueView;
use crate::zones::ZoneDatabase;

/// How many rows are read at once when a machine is opened.
const OPEN_PAGE: usize = 1000;

/// The queue semantics of one namespace.
///
/// To ensure correctness:
/// - entries are applied in log order, each exactly once, to a store that holds precisely the entries before;
/// - a [`StoreError`] leaves the machine unusable: it must be opened again from what the store has kept.
#[derive(Debug)]
pub struct Machine {
    pub(crate) meta: MetaRecord,
    /// By id. Looked up several times for each message, and so not sorted: only sums and the like may be made of all of them.
    pub(crate) queues: FxHashMap<u64, Queue>,
    pub(crate) queue_names: BTreeMap<String, u64>,
    pub(crate) letter_targets: LetterTargets,
    pub(crate) consumers: BTreeMap<u64, Consumer>,
    /// By id and queue.
    pub(crate) consumer_ids: BTreeMap<(String, u64), u64>,
    /// Who has how much of it all.
    pub(crate) owners: Owners,
    /// Deadline in elapsed time, queue, sequence.
    pub(crate) lease_deadlines: BTreeSet<(u64, u64, u64)>,
    /// Deadline in elapsed time, consumer.
    pub(crate) session_deadlines: BTreeSet<(u64, u64)>,
    /// Deleted queues that still have rows.
    pub(crate) sweeps: BTreeSet<u64>,
    /// Queues that are [behind](Queue::is_behind).
    pub(crate) behind: BTreeSet<u64>,
    /// Not later than the first row of `Timers`.
    pub(crate) next_timer_ms: Option<u64>,
    /// Not later than the first row of `Windows`, in elapsed time.
    pub(crate) next_window_ms: Option<u64>,
    /// Queues whose row is to be written at the end of the entry, once each.
    pub(crate) changed_queues: Vec<u64>,
    /// Producers whose row is to be written at the end of the entry, as it will be.
    pub(crate) changed_producers: BTreeMap<String, ProducerRecord>,
    /// Queue and shortest stretch of time: by how much its count of due messages is to be changed at the end of the entry.
    pub(crate) due_changes: BTreeMap<(u64, u64), i64>,
    pub(crate) known_counts: KnownCounts,
    pub(crate) topology: Topology,
    pub(crate) schedules: BTreeMap<u64, Schedule>,
    pub(crate) schedule_names: BTreeMap<String, u64>,
    pub(crate) schedule_targets: ScheduleTargets,
    pub(crate) line: Line,
    pub(crate) users: BTreeMap<String, UserRecord>,
    pub(crate) catalog: Catalog,
    /// By which schedules are due.
    pub(crate) zones: Arc<ZoneDatabase>,
    /// How they came to be in force, without the zones themselves; none if they never were renewed.
    pub(crate) renewal: Option<ZonesRecord>,
}

impl Machine {
    /// Opens the machine on what the store holds; an empty store is a new namespace.
    pub fn open(store: &impl StoreRead) -> Result<Machine, StoreError> {
        let meta: MetaRecord = match store.get(Table::Meta, key::META)? {
            Some(value) => record::decode(Table::Meta, value)?,
            None => MetaRecord { layout: LAYOUT, ..MetaRecord::default() },
        };
        if meta.command_format > COMMAND_FORMAT {
            // What commands mean may depend on it: this version would make other rows of them than the others.
            let (newest, applied) = (COMMAND_FORMAT, meta.command_format);
            let reason =
                format!("commands of format {applied} were applied, and this version understands those up to {newest}");
            return Err(StoreError::Corrupt { table: Table::Meta, reason });
        }
        let mut machine = Machine {
            meta,
            queues: FxHashMap::default(),
            queue_names: BTreeMap::new(),
            letter_targets: LetterTargets::default(),
            consumers: BTreeMap::new(),
            consumer_ids: BTreeMap::new(),
            owners: Owners::default(),
            lease_deadlines: BTreeSet::new(),
            session_deadlines: BTreeSet::new(),
            sweeps: BTreeSet::new(),
            behind: BTreeSet::new(),
            next_timer_ms: None,
            next_window_ms: None,
            changed_queues: Vec::new(),
            changed_producers: BTreeMap::new(),
            due_changes: BTreeMap::new(),
            known_counts: KnownCounts::default(),
            topology: Topology::default(),
            schedules: BTreeMap::new(),
            schedule_names: BTreeMap::new(),
            schedule_targets: ScheduleTargets::default(),
            line: Line::default(),
            users: read_users(store)?,
            catalog: read_catalog(store)?,
            zones: ZoneDatabase::original(),
            renewal: None,
        };
        machine.restore_zones(store)?;
        for_each_row(store, Table::Queues, |row_key, value| {
            machine.restore_queue(id_of(Table::Queues, row_key)?, record::decode(Table::Queues, value)?);
            Ok(())
        })?;
        for_each_row(store, Table::Consumers, |row_key, value| {
            machine.restore_consumer(id_of(Table::Consumers, row_key)?, record::decode(Table::Consumers, value)?);
            Ok(())
        })?;
        for_each_row(store, Table::Leases, |row_key, value| {
            let (queue, sequence) = key::parse_message(row_key).ok_or_else(|| malformed(Table::Leases, row_key))?;
            machine.restore_lease(queue, sequence, record::decode(Table::Leases, value)?);
            Ok(())
        })?;
        machine.restore_topology(store)?;
        for_each_row(store, Table::Schedules, |row_key, value| {
            let id = id_of(Table::Schedules, row_key)?;
            machine.restore_schedule(id, record::decode(Table::Schedules, value)?);
            Ok(())
        })?;
        for (consumer_key, consumer) in &machine.consumers {
            machine.owners.add_consumer(consumer);
            if let Some(queue) = machine.queues.get_mut(&consumer.queue) {
                queue.set_available(*consumer_key, consumer);
            }
        }
        machine.find_next_timer(store)?;
        machine.find_next_window(store)?;
        Ok(machine)
    }

    fn restore_topology(&mut self, store: &impl StoreRead) -> Result<(), StoreError> {
        for_each_row(store, Table::Exchanges, |row_key, value| {
            let id = id_of(Table::Exchanges, row_key)?;
            let row: ExchangeRecord = record::decode(Table::Exchanges, value)?;
            let owner = self.owners.find(&row.declaration.owner);
            self.owners.add(&owner, Good::Exchanges, 1);
            self.topology.add_exchange(id, row, owner);
            Ok(())
        })?;
        for_each_row(store, Table::Bindings, |row_key, value| {
            let id = id_of(Table::Bindings, row_key)?;
            let bound = self.resolve_binding(record::decode::<Binding>(Table::Bindings, value)?);
            let corrupt =
                |refusal: Refusal| StoreError::Corrupt { table: Table::Bindings, reason: refusal.to_string() };
            let bound = bound.map_err(corrupt)?;
            if let Some(exchange) = self.topology.exchanges.get(&bound.source) {
                self.owners.add(&exchange.owner, Good::Bindings, 1);
                self.owners.add(&exchange.owner, Good::DefinitionBytes, bound.binding.memory_bytes());
            }
            self.topology.add_binding(id, bound);
            Ok(())
        })
    }

    fn restore_schedule(&mut self, id: u64, row: ScheduleRecord) {
        self.schedule_names.insert(row.name.clone(), id);
        self.schedule_targets.add(id, &row.definition);
        self.line.add(id, &row);
        let owner = self.owners.find(&row.owner);
        self.owners.add_schedule(&owner, &row.definition);
        self.schedules.insert(id, Schedule::new(row, owner, Arc::clone(&self.zones)));
    }

    fn restore_queue(&mut self, id: u64, record: QueueRecord) {
        let owner = self.owners.find(&record.owner);
        self.owners.add(&owner, Good::Queues, 1);
        let queue = Queue::restore(id, record, owner);
        if queue.is_behind {
            self.behind.insert(id);
        }
        if queue.is_to_be_swept() {
            self.sweeps.insert(id);
        } else if !queue.deleted {
            self.queue_names.insert(queue.name.clone(), id);
            self.letter_targets.add(&queue.name, &queue.settings);
        }
        self.queues.insert(id, queue);
    }

    fn restore_consumer(&mut self, consumer_key: u64, record: ConsumerRecord) {
        let holder = self.holder_of(record.queue, &record.user);
        let consumer = Consumer::restore(record, holder);
        self.consumer_ids.insert((consumer.consumer_id.clone(), consumer.queue), consumer_key);
        if !consumer.is_attached() {
            self.session_deadlines.insert((consumer.session_deadline_ms, consumer_key));
        }
        if let Some(queue) = self.queues.get_mut(&consumer.queue) {
            queue.add_consumer(consumer_key, &consumer);
        }
        self.consumers.insert(consumer_key, consumer);
    }

    /// Notes when a lease ends, if it does by time.
    pub(crate) fn note_lease_deadline(&mut self, deadline_ms: u64, queue_id: u64, sequence: u64) {
        if deadline_ms > 0 {
            self.lease_deadlines.insert((deadline_ms, queue_id, sequence));
        }
    }

    fn restore_lease(&mut self, queue: u64, sequence: u64, lease: LeaseRecord) {
        self.note_lease_deadline(lease.deadline_ms, queue, sequence);
        match self.consumers.get_mut(&lease.consumer) {
            Some(consumer) => {
                consumer.take(sequence, &lease.ticket);
            }
            None => self.recount_received(queue, 0, 1),
        }
        if let Some(queue) = self.queues.get_mut(&queue) {
            queue.leases.insert(sequence, lease);
        }
    }

    /// Applies one log entry: its commands in order, at the time that it carries. All rows are in the store when it
    /// returns.
    pub fn apply(
        &mut self,
        store: &mut impl Store,
        stamp: impl Into<Stamp>,
        commands: Vec<Command>,
    ) -> Result<Applied, StoreError> {
        let stamp = stamp.into();
        let other_settings = stamp.settings.filter(|settings| *settings != self.time_settings());
        if other_settings.is_none() {
            self.meta.now_ms = self.meta.now_ms.max(stamp.at_ms);
        }
        let mut step = Step {
            machine: self,
            store,
            applied: Applied::default(),
            woken: BTreeSet::new(),
            deaths: VecDeque::new(),
            explanation: String::new(),
            letters_displaced: 0,
            routed: 0,
            copied: 0,
            dispatched: 0,
            spent: 0,
            spent_on_firings: 0,
            unsettled: BTreeSet::new(),
            in_transaction: false,
            endings_read: None,
        };
        step.migrate()?;
        if let Some(settings) = other_settings {
            step.follow_setting(stamp.at_ms, settings);
        }
        step.applied.replies.reserve(commands.len());
        step.applied.costs.reserve(commands.len());
        for command in commands {
            let before = step.cost();
            let reply = step.command(command)?;
            step.settle()?;
            step.applied.replies.push(reply);
            step.applied.costs.push(step.cost() - before);
        }
        let applied = step.applied;
        self.write_changed(store)?;
        Ok(applied)
    }

    fn write_changed(&mut self, store: &mut impl Store) -> Result<(), StoreError> {
        for id in self.changed_queues.drain(..) {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.is_changed = false;
                queue.endings.write(store, id);
                store.put(Table::Queues, &key::id(id), queue.record());
            }
        }
        for (producer_id, row) in std::mem::take(&mut self.changed_producers) {
            store.put(Table::Producers, producer_id.as_bytes(), record::encode(&row));
        }
        self.write_due_changes(store)?;
        store.put(Table::Meta, key::META, record::encode(&self.meta));
        Ok(())
    }

    /// Machine time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.meta.now_ms
    }

    /// When the next [`crate::Release`] is wanted: never later than the next thing falls due, sometimes
    /// earlier, in the past if it is wanted at once. `None`: nothing is pending.
    pub fn next_wake_ms(&self) -> Option<u64> {
        if self.is_setting_time() {
            // What is due is not known before that is worked off.
            return Some(0);
        }
        let sweep = (!self.sweeps.is_empty() || !self.behind.is_empty()).then_some(self.meta.now_ms);
        let lease = self.lease_deadlines.first().map(|(deadline, ..)| *deadline);
        let session = self.session_deadlines.first().map(|(deadline, _)| *deadline);
        let elapsed = [lease, session, self.next_window_ms].into_iter().flatten().min();
        let elapsed = elapsed.map(|elapsed_ms| self.to_wall(elapsed_ms));
        [sweep, elapsed, self.next_timer_ms].into_iter().flatten().min()
    }

    /// A queue by name.
    pub fn queue(&self, name: &str) -> Option<QueueView> {
        self.queue_names.get(name).and_then(|id| self.queues.get(id)).map(|queue| self.view_of(queue))
    }

    /// A queue's name, by the id that effects carry. `None` if it was deleted.
    pub fn queue_name(&self, id: u64) -> Option<&str> {
        self.queues.get(&id).filter(|queue| !queue.deleted).map(|queue| queue.name.as_str())
    }

    /// Returns the idle TTL of the queue with this id (0 if it has no TTL), or `None` if the queue does not exist.
    pub fn idle_ttl_ms(&self, id: u64) -> Option<u64> {
        self.queues.get(&id).filter(|queue| !queue.deleted).map(|queue| queue.settings.idle_ttl_ms)
    }

    /// Up to `limit` queues whose names begin with `prefix`, by name, after the name `after`.
    pub fn queues(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<QueueView> {
        let ids = named(&self.queue_names, prefix, after);
        ids.filter_map(|id| self.queues.get(&id).map(|queue| self.view_of(queue))).take(limit).collect()
    }

    /// The queue with this id, for changing: its row will be written.
    pub(crate) fn changing(&mut self, id: u64) -> Option<&mut Queue> {
        let queue = self.queues.get_mut(&id)?;
        if !std::mem::replace(&mut queue.is_changed, true) {
            self.changed_queues.push(id);
        }
        Some(queue)
    }

    /// True once all members are known to remember endings, and the `dedupe_id`s of messages.
    pub(crate) fn remembers_outcomes(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_OUTCOMES
    }

    /// True once all members are known to treat idle queues and dead letters as since [`FORMAT_OF_LETTERS`].
    pub(crate) fn has_letter_rules(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_LETTERS
    }

    /// True once all members are known to bound what a command and an entry cost, as since [`FORMAT_OF_BUDGETS`].
    pub(crate) fn has_budgets(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_BUDGETS
    }

    /// True once all members are known to let a queue be declared as it first was.
    pub(crate) fn remembers_declarations(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_IMPORTS
    }

    /// True once all members are known to count and to take turns as since [`FORMAT_OF_TURNS`].
    pub(crate) fn has_turns(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_TURNS
    }

    /// True once all members are known to store a dead letter in parts, as since [`FORMAT_OF_PARTS`].
    pub(crate) fn stores_letters_in_parts(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_PARTS
    }

    /// True once all members are known to treat what is tried again, and wide requests, as since [`FORMAT_OF_RETRIES`].
    pub(crate) fn has_retry_rules(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_RETRIES
    }

    /// True once all members keep the further keys of messages: see [`FORMAT_OF_KEEPERS`].
    pub(crate) fn keeps_further_keys(&self) -> bool {
        self.meta.command_format >= FORMAT_OF_KEEPERS
    }

    /// Notes that all members understand a format.
    #[cold]
    fn adopt_format(&mut self, format: u32) {
        self.meta.command_format = format;
        for consumer_key in self.consumers.keys().copied().collect::<Vec<_>>() {
            self.find_holder(consumer_key);
        }
    }

    /// What finding the queues of a command's messages may cost.
    pub(crate) fn looks_max(&self) -> usize {
        if self.has_budgets() { LOOKS_MAX } else { usize::MAX }
    }

    /// Puts `next_timer_ms` at the first timer there is.
    pub(crate) fn find_next_timer(&mut self, store: &impl StoreRead) -> Result<(), StoreError> {
        let rows = store.scan(Table::Timers, &self.meta.timer_floor, &key::TIMERS_END, 1)?;
        self.next_timer_ms = match rows.first() {
            Some((row_key, _)) => Some(Timer::parse(row_key).ok_or_else(|| malformed(Table::Timers, row_key))?.at_ms),
            None => None,
        };
        Ok(())
    }
}

/// Ids of the things whose names begin with `prefix`, by name, after the name `after`.
pub(crate) fn named<'a>(
    names: &'a BTreeMap<String, u64>,
    prefix: &'a str,
    after: Option<&'a str>,
) -> impl Iterator<Item = u64> + 'a {
    let from = after.map_or(prefix, |after| after.max(prefix));
    names
        .range::<str, _>((Bound::Included(from), Bound::Unbounded))
        .filter(move |(name, _)| after.is_none_or(|after| name.as_str() > after))
        .take_while(move |(name, _)| name.starts_with(prefix))
        .map(|(_, id)| *id)
}

/// One log entry on its way through the machine. The command families add their methods, each in its file.
pub(crate) struct Step<'a, S> {
    pub machine: &'a mut Machine,
    pub store: &'a mut S,
    pub applied: Applied,
    /// Queues whose wake-up is among the effects already.
    pub woken: BTreeSet<u64>,
    /// Messages that ended in this command and may become dead letters, in order.
    pub deaths: VecDeque<PendingDeath>,
    /// What the consumer has said, while its nack is applied.
    pub explanation: String,
    /// Looks that it took in this entry to find the queues of published messages.
    pub routed: usize,
    /// What their copies beyond the first of each have cost, in looks.
    pub copied: usize,
    /// Leases that were granted for messages that waited.
    pub dispatched: usize,
    /// What dead letters and firings have cost this entry, in looks.
    pub spent: usize,
    /// The same of schedules alone.
    pub spent_on_firings: usize,
    /// How many others dead letters have pushed out in this entry that became dead letters.
    pub letters_displaced: usize,
    /// Queues in which others may be delivered because of this command.
    pub unsettled: BTreeSet<u64>,
    /// The messages that are being published have been promised a place.
    pub in_transaction: bool,
    /// A queue's id, and the endings that it remembers, if somebody asked for them in this entry.
    pub endings_read: Option<(u64, Vec<EndingRecord>)>,
}

impl<S: Store> Step<'_, S> {
    fn command(&mut self, command: Command) -> Result<Reply, StoreError> {
        let format = command.format();
        if format >= FORMAT_OF_OUTCOMES && format > self.machine.meta.command_format {
            // Rows say so from now on; before, they are what older nodes make of the same commands.
            self.machine.adopt_format(format);
        }
        match command {
            Command::DeclareQueue(command) => Ok(self.declare_queue(command)),
            Command::DeleteQueue(command) => Ok(self.delete_queue(&command)),
            Command::Publish(command) => self.publish(command),
            Command::Attach(command) => self.attach(command),
            Command::Detach(command) => self.detach(&command),
            Command::SetCredit(command) => self.set_credit(&command),
            Command::Receive(command) => self.receive(&command),
            Command::Ack(command) => self.ack(&command),
            Command::Nack(command) => self.nack(&command),
            Command::Extend(command) => Ok(self.extend(&command)),
            Command::Release(_) => self.release(),
            Command::DetachAll(_) => self.detach_all(),
            Command::UpdateQueue(command) => Ok(self.update_queue(&command)),
            Command::DeclareExchange(command) => Ok(self.declare_exchange(command)),
            Command::DeleteExchange(command) => Ok(self.delete_exchange(&command)),
            Command::Bind(binding) => Ok(self.bind(binding)),
            Command::Unbind(command) => Ok(self.unbind(command)),
            Command::Revise(command) => self.revise(command),
            Command::ReviseById(command) => self.revise_by_id(command),
            Command::ReviseMatching(command) => self.revise_matching(&command),
            Command::Transact(command) => self.transact(command),
            Command::DeclareSchedule(command) => Ok(self.declare_schedule(*command)),
            Command::DeleteSchedule(command) => Ok(self.delete_schedule(&command)),
            Command::ControlSchedule(command) => self.control_schedule(&command),
            Command::FireSchedules(command) => self.fire_schedules(&command),
            Command::Identify(command) => Ok(self.identify(&command)),
            Command::PutUser(command) => Ok(self.put_user(command)),
            Command::RemoveUser(command) => Ok(self.remove_user(&command)),
            Command::SetMachineTime(command) => Ok(self.set_machine_time(&command)),
            Command::RenewZones(command) => Ok(self.renew_zones(command)),
            Command::RedriveMatching(command) => self.redrive_matching(&command),
            Command::CreateNamespace(command) => Ok(self.create_namespace(command).unwrap_or_else(Reply::Refused)),
            Command::UpdateNamespace(command) => Ok(self.update_namespace(command).unwrap_or_else(Reply::Refused)),
            Command::DeleteNamespace(command) => Ok(self.delete_namespace(&command).unwrap_or_else(Reply::Refused)),
            Command::PlaceNamespace(command) => Ok(self.place_namespace(command).unwrap_or_else(Reply::Refused)),
            Command::SettleNamespace(command) => Ok(self.settle_namespace(command).unwrap_or_else(Reply::Refused)),
            Command::DrainNode(command) => Ok(self.drain_node(command).unwrap_or_else(Reply::Refused)),
        }
    }

    pub fn now_ms(&self) -> u64 {
        self.machine.meta.now_ms
    }

    /// See [`Applied::costs`]: of all commands so far.
    fn cost(&self) -> usize {
        self.routed.saturating_add(self.copied)
    }

    /// Notes what a dead letter or a firing has cost.
    pub fn spend(&mut self, looks: usize, copies: usize) {
        self.spent = self.spent.saturating_add(looks).saturating_add((copies + 1) * LOOKS_PER_COPY);
    }

    /// Notes that so many bytes were read or written for it besides.
    pub fn spend_bytes(&mut self, bytes: usize) {
        if self.machine.has_turns() {
            self.spent = self.spent.saturating_add(bytes / BYTES_PER_LOOK);
        }
    }

    /// True if dead letters and firings are to be left to later entries.
    pub fn has_spent_all(&self) -> bool {
        self.machine.has_budgets() && self.spent >= ERRANDS_MAX
    }

    pub fn effect(&mut self, effect: Effect) {
        self.applied.effects.push(effect);
    }

    /// The queue with this id, for changing: its row will be written.
    ///
    /// Panics if there is none: ids come from the machine's own tables, where a consumer, lease or name never
    /// outlives its queue.
    pub fn queue(&mut self, id: u64) -> &mut Queue {
        self.machine.changing(id).expect("an id taken from the machine's own tables names a queue")
    }
}

/// All users, by name.
pub(crate) fn read_users(store: &impl StoreRead) -> Result<BTreeMap<String, UserRecord>, StoreError> {
    let mut users = BTreeMap::new();
    for_each_row(store, Table::Users, |_, value| {
        let user: UserRecord = record::decode(Table::Users, value)?;
        users.insert(user.name.clone(), user);
        Ok(())
    })?;
    Ok(users)
}

/// The catalog in rows on which no machine is open.
pub fn read_catalog(store: &impl StoreRead) -> Result<Catalog, StoreError> {
    let mut catalog = Catalog::default();
    for_each_row(store, Table::Catalog, |row_key, value| catalog.restore(id_of(Table::Catalog, row_key)?, value))?;
    Ok(catalog)
}

/// Goes through all rows of a table, a page at a time.
fn for_each_row(
    store: &impl StoreRead,
    table: Table,
    mut visit: impl FnMut(&[u8], Value) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut from = Vec::new();
    // Above every key: ids are eight bytes, and none is all ones; names are text, in which no such byte occurs.
    let to = [0xff; 17];
    loop {
        let rows = store.scan(table, &from, &to, OPEN_PAGE)?;
        let Some((last, _)) = rows.last() else { return Ok(()) };
        from = last.to_vec();
        from.push(0);
        for (row_key, value) in rows {
            visit(&row_key, value)?;
        }
    }
}

fn id_of(table: Table, row_key: &[u8]) -> Result<u64, StoreError> {
    row_key.try_into().map(u64::from_be_bytes).map_err(|_| malformed(table, row_key))
}

pub(crate) fn malformed(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Corrupt { table, reason: format!("key {row_key:02x?} is malformed") }
}
