//! The components of the state machine. Each component keeps its in-memory indexes consistent with its stored records.
//!
//! All in-memory state is derived from the store, so a state machine behaves exactly the same after it is reloaded.
//! Components do not depend on the command handlers in [`crate::apply`].

mod clock;
mod timers;
pub(crate) mod meta;
mod user_quotas;
pub(crate) mod calendars;
mod opening_hours;
mod stall_time;
pub(crate) mod shared_bodies;
mod index_head;
mod leases;
mod consumer;
mod queue;
mod queues;
mod due_index;
mod due_scan;
pub(crate) mod id_index;

pub(crate) mod message_records;
mod read_ahead;
pub(crate) mod messages;
pub(crate) mod last_failures;
mod consumers;
mod producers;
mod outboxes;
mod files;
mod topology;
mod policies;
mod schedules;
pub(crate) mod system;
mod write_grants;
mod recall_patterns;
pub(crate) mod versions;
pub(crate) mod held;
mod contents;
pub(crate) mod mutation_rules;
mod filter_scan;

use std::sync::Arc;

use crate::record::{ConsumerRecord, LeaseRunRecord, ScheduleRecord};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, decode, key, malformed};

pub(crate) use calendars::{Calendars, ChangedCalendars};
pub(crate) use clock::Clock;
pub(crate) use consumer::{Availability, Consumer};
pub(crate) use consumers::{ConsumerHandler, Consumers};
pub(crate) use contents::{Contents, Entry, Hints, IdPage, IndexRow, scan_index};
pub(crate) use due_index::{DueIndex, Resolution, due_before};
pub(crate) use due_scan::scan_due;
pub(crate) use files::Files;
pub(crate) use filter_scan::{FilterScan, Visit};
pub(crate) use held::Held;
pub(crate) use held::route_cache::RouteCache;
pub(crate) use id_index::IdIndex;
pub(crate) use leases::{Leases, NO_CONSUMER};
pub(crate) use messages::{Located, MessageState};
pub(crate) use meta::{Counter, Meta, read_meta};
pub(crate) use opening_hours::OpeningHours;
pub(crate) use outboxes::Outboxes;
pub(crate) use policies::Policies;
pub(crate) use producers::{Producers, Sequenced};
pub(crate) use queue::dedupe::DedupeIndex;
pub(crate) use queue::ordering_groups::{OrderingGroups, deliverable_ranks};
pub(crate) use queue::outcome_log::OutcomeCache;
pub(crate) use queue::ready_index::{Next, Suspects};
pub(crate) use queue::{Load, Queue};
pub(crate) use queues::Queues;
pub(crate) use read_ahead::ReadAhead;
pub(crate) use recall_patterns::RecallPatterns;
pub(crate) use schedules::active_tzdb::ActiveTzdb;
pub(crate) use schedules::schedule::Schedule;
pub(crate) use schedules::{ScheduleHandler, Schedules};
pub(crate) use system::catalog::{Catalog, read_catalog};
pub(crate) use system::console_sessions::ConsoleSessions;
pub(crate) use system::users::Users;
pub(crate) use timers::{TimerRow, Timers};
pub(crate) use topology::{Exchange, Topology};
pub(crate) use user_quotas::{Resource, UserQuotas};
pub(crate) use write_grants::WriteGrants;

/// The state of one namespace.
#[derive(Debug)]
pub(crate) struct State {
    pub meta: Meta,
    pub clock: Clock,
    pub timers: Timers,
    pub quotas: UserQuotas,
    pub due: DueIndex,
    pub ids: IdIndex,
    pub leases: Leases,
    pub queues: Queues,
    pub consumers: Consumers,
    pub producers: Producers,
    pub outboxes: Outboxes,
    pub files: Files,
    pub topology: Topology,
    pub policies: Policies,
    pub tzdb: ActiveTzdb,
    pub calendars: Calendars,
    pub schedules: Schedules,
    pub catalog: Catalog,
    pub users: Users,
    pub console_sessions: ConsoleSessions,
    pub write_grants: WriteGrants,
    pub recall_patterns: RecallPatterns,
}

impl State {
    /// Loads the namespace's state from the store.
    pub fn load(store: &impl StoreRead, newest_format: u32) -> StoreResult<State> {
        let meta = read_meta(store, newest_format)?;
        let tzdb = ActiveTzdb::load(store)?;
        let mut queues = Queues::default();
        let mut quotas = UserQuotas::default();
        let calendars = Calendars::load(store, &mut quotas, tzdb.database())?;
        store.for_each_by_id(Table::Queues, |id, row| {
            queues.insert(&mut quotas, id, row);
            queues.referenced_by(Table::Queues, id)?.garbage.load(store)
        })?;
        let mut consumers = Consumers::default();
        store.for_each_by_id(Table::Consumers, |key, row: ConsumerRecord| {
            let queue = queues.referenced_by(Table::Consumers, row.queue)?;
            consumers.restore(queue, &mut quotas, key, row);
            Ok(())
        })?;
        let mut leases = Leases::default();
        store.for_each(Table::Leases, |row_key, value| {
            let (queue_id, run) = key::parse_message(row_key).ok_or_else(|| malformed(Table::Leases, row_key))?;
            let queue = queues.referenced_by(Table::Leases, queue_id)?;
            let record: LeaseRunRecord = decode(Table::Leases, value)?;
            record.leases.iter().for_each(|lease| consumers.add_lease(queue, &mut quotas, lease));
            leases.restore(&mut queue.leases, run, record)
        })?;
        queues.count_all();
        let mut schedules = Schedules::default();
        store.for_each_by_id(Table::Schedules, |id, row: ScheduleRecord| {
            schedules.link(&mut quotas, Schedule::new(id, row, Arc::clone(tzdb.database()), &calendars));
            Ok(())
        })?;
        Ok(State {
            clock: Clock::restore(&meta),
            timers: Timers::load(store, &meta)?,
            meta: Meta::new(meta),
            topology: Topology::load(store, &queues, &mut quotas)?,
            policies: Policies::load(store)?,
            catalog: read_catalog(store)?,
            users: Users::load(store)?,
            console_sessions: ConsoleSessions::load(store)?,
            write_grants: WriteGrants::load(store)?,
            due: DueIndex::load(store, queues.unordered().filter(|it| it.counts().scheduled > 0))?,
            ids: IdIndex::default(),
            recall_patterns: RecallPatterns::default(),
            producers: Producers::load(store, &mut quotas)?,
            outboxes: Outboxes::load(store, &mut quotas)?,
            files: Files::load(store, &mut quotas)?,
            quotas,
            leases,
            queues,
            consumers,
            tzdb,
            calendars,
            schedules,
        })
    }

    pub fn contents(&self, queue_id: u64) -> Contents<'_> {
        Contents { queue_id, queues: &self.queues, topology: &self.topology, meta: &self.meta }
    }

    /// Writes buffered changes to the store. Called after each log entry has been applied.
    pub fn flush(&mut self, store: &mut impl Store) -> StoreResult<()> {
        self.queues.flush(store, &mut self.meta, &mut self.timers, &self.clock)?;
        self.producers.flush(store);
        self.due.flush(store)?;
        self.meta.flush(store, &self.clock, &self.timers);
        Ok(())
    }
}
