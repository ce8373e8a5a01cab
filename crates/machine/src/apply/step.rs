//! The context in which one log entry is applied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::actor::Actor;
use super::budget::Budget;
use super::lease_handler::LeaseHandler;
use crate::effect::Effect;
use crate::record::{DeathRecord, MessageRecord};
use crate::reply::Applied;
use crate::state::mutation_rules::{Context, Reserved};
use crate::state::{
    ActiveTzdb, Calendars, Catalog, Clock, ConsoleSessions, ConsumerHandler, Consumers, Contents, DueIndex, Files,
    IdIndex, Leases, Meta, OrderingGroups, Outboxes, OutcomeCache, Policies, Producers, Queues, ReadAhead,
    RecallPatterns, RouteCache, ScheduleHandler, Schedules, State, Timers, Topology, UserQuotas, Users, WriteGrants,
};

/// The context passed to command handlers while one log entry is applied. It holds the state machine's components and
/// temporary data, and has no logic of its own.
pub(crate) struct Step<'a, S> {
    pub store: &'a mut S,
    pub meta: &'a mut Meta,
    pub clock: &'a mut Clock,
    pub timers: &'a mut Timers,
    pub quotas: &'a mut UserQuotas,
    pub due: &'a mut DueIndex,
    pub ids: &'a mut IdIndex,
    pub leases: &'a mut Leases,
    pub queues: &'a mut Queues,
    pub consumers: &'a mut Consumers,
    pub producers: &'a mut Producers,
    pub outboxes: &'a mut Outboxes,
    pub files: &'a mut Files,
    pub topology: &'a mut Topology,
    pub policies: &'a mut Policies,
    pub tzdb: &'a mut ActiveTzdb,
    pub calendars: &'a mut Calendars,
    pub schedules: &'a mut Schedules,
    pub write_grants: &'a mut WriteGrants,
    pub recall_patterns: &'a mut RecallPatterns,
    pub applied: Applied,
    pub actor: Actor,
    pub budget: Budget,
    pub scratch: Scratch,
}

/// The components that only administrative commands may change. They are not part of [`Step`], so no other handler can.
pub(crate) struct System<'a> {
    pub catalog: &'a mut Catalog,
    pub users: &'a mut Users,
    pub console_sessions: &'a mut ConsoleSessions,
}

/// The caches and work lists of one log entry.
#[derive(Default)]
pub(crate) struct Scratch {
    pub outcomes: OutcomeCache,
    pub read_ahead: ReadAhead,
    pub routes: RouteCache,
    /// The large messages that conflict resolution has read, without their content, by queue and sequence number.
    pub large_messages: BTreeMap<(u64, u64), Arc<MessageRecord>>,
    /// The queues for which this log entry has already emitted an [`Effect::Wake`].
    pub woken: BTreeSet<u64>,
    /// The pulled consumers whose status must be reported at the end of the log entry.
    pub pulled: BTreeSet<u64>,
    /// The queues that may have messages to deliver once the current command finishes.
    pub unblocked: BTreeSet<u64>,
    /// The queues that must not deliver until the current transaction has stored all its messages.
    pub suspended: BTreeSet<u64>,
    /// The messages to route to other queues after the current command, in order.
    pub departures: VecDeque<Departure>,
}

/// A message that has left its queue and is waiting to be routed, either as a dead letter or as a delayed message that
/// is now due. Its data remains in the store until routing is complete.
#[derive(Debug)]
pub(crate) struct Departure {
    pub queue_id: u64,
    pub sequence: u64,
    pub row: DeathRecord,
}

impl<'a, S> Step<'a, S> {
    pub fn new(state: &'a mut State, store: &'a mut S) -> (Self, System<'a>) {
        let step = Step {
            store,
            meta: &mut state.meta,
            clock: &mut state.clock,
            timers: &mut state.timers,
            quotas: &mut state.quotas,
            due: &mut state.due,
            ids: &mut state.ids,
            leases: &mut state.leases,
            queues: &mut state.queues,
            consumers: &mut state.consumers,
            producers: &mut state.producers,
            outboxes: &mut state.outboxes,
            files: &mut state.files,
            topology: &mut state.topology,
            policies: &mut state.policies,
            tzdb: &mut state.tzdb,
            calendars: &mut state.calendars,
            schedules: &mut state.schedules,
            write_grants: &mut state.write_grants,
            recall_patterns: &mut state.recall_patterns,
            applied: Applied::default(),
            actor: Actor::default(),
            budget: Budget::default(),
            scratch: Scratch::default(),
        };
        let system = System {
            catalog: &mut state.catalog,
            users: &mut state.users,
            console_sessions: &mut state.console_sessions,
        };
        (step, system)
    }

    pub fn contents(&self, queue_id: u64) -> Contents<'_> {
        Contents { queue_id, queues: self.queues, topology: self.topology, meta: self.meta }
    }

    /// Returns what is needed to decide on a change of the messages that a queue shows.
    pub fn decision_context<'b>(
        &'b mut self,
        queue_id: u64,
        reserved: &'b Reserved,
        bytes_read: &'b mut u64,
    ) -> (Contents<'b>, Context<'b, S>) {
        let Step { store, queues, topology, meta, clock, recall_patterns: patterns, .. } = self;
        let context =
            Context { store: &**store, queues, topology, patterns, now_ms: clock.now_ms(), reserved, bytes_read };
        (Contents { queue_id, queues, topology, meta }, context)
    }

    pub fn emit(&mut self, effect: Effect) {
        self.applied.effects.push(effect);
    }

    pub fn consumer_handler(&mut self, queue_id: u64) -> ConsumerHandler<'_, S> {
        let Step { store, clock, consumers, queues, quotas, .. } = self;
        ConsumerHandler { store, clock, consumers, queue: queues.modify(queue_id), quotas }
    }

    #[inline]
    pub fn lease_handler(&mut self, queue_id: u64) -> LeaseHandler<'_> {
        let Step { clock, meta, leases, consumers, queues, quotas, .. } = self;
        LeaseHandler { clock, meta, leases, consumers, queue: queues.modify(queue_id), quotas }
    }

    pub fn ordering_groups(&mut self, queue_id: u64) -> OrderingGroups<'_, S> {
        let Step { store, clock, timers, queues, scratch, .. } = self;
        OrderingGroups { store, clock, timers, queue: queues.modify(queue_id), unblocked: &mut scratch.unblocked }
    }

    pub fn schedule_handler(&mut self) -> ScheduleHandler<'_, S> {
        let Step { store, clock, tzdb, calendars, schedules, timers, quotas, .. } = self;
        ScheduleHandler { store, clock, zones: tzdb.database(), calendars, schedules, timers, quotas }
    }
}
