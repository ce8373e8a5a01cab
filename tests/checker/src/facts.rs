//! Indexes a test history by stored message, lease and call, for use by the checkers.
//!
//! A history has two time scales. *Real time* (or true time), in nanoseconds since the start of the run, records when
//! clients sent requests and received responses. *Cluster time*, in milliseconds since the Unix epoch, is reported by
//! the servers in deliveries. The scales are linked only by causality: if a call starts after another call completes,
//! it is later on both scales.

mod clocks;
mod cluster_time;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{
    Answer, Call, ClusterEvent, Delivered, ExchangeFacts, Found, History, Kind, Lease, Mutated, Mutation, Process,
    Publication, QueueFacts, ScheduleFacts, Settlement, Stored, Value,
};

pub use self::clocks::{ClockError, ClockErrors};
pub use self::cluster_time::{ClusterTimes, Reading};

/// The queue name and sequence number that identify a stored message.
pub type CopyName<'h> = (&'h str, u64);

/// The origin of a dead letter: the test-assigned message ID, the schedule's due time (if any), and the source queue.
pub type DeadLetterKey<'h> = (u64, Option<i64>, &'h str);

/// An index of a history, shared by all checkers.
#[derive(Debug, Default)]
pub struct Facts<'h> {
    /// All calls, in order of invocation.
    pub calls: Vec<CallFacts<'h>>,
    /// All stored messages that appeared in a response, keyed by queue and sequence number.
    pub copies: BTreeMap<CopyName<'h>, CopyFacts<'h>>,
    /// The messages that clients published, keyed by test-assigned ID. Excludes messages published by schedules.
    pub messages: BTreeMap<u64, MessageFacts<'h>>,
    /// The dead letters, keyed by their original message and source queue.
    pub dead: BTreeMap<DeadLetterKey<'h>, BTreeSet<CopyName<'h>>>,
    /// The declared queues.
    pub queues: BTreeMap<&'h str, &'h QueueFacts>,
    /// The declared exchanges.
    pub exchanges: BTreeMap<&'h str, &'h ExchangeFacts>,
    /// The number of partitions, or 0 in an ordinary namespace.
    pub partitions: u32,
    /// The schedules that clients attempted to declare, each with its final firing count, if known.
    pub schedules: Vec<(&'h ScheduleFacts, Option<u64>)>,
    /// The time at which each queue's final contents were read, after all faults had healed. Queues that were not read
    /// have no entry.
    pub read: BTreeMap<&'h str, u64>,
    /// The time at which all faults were healed.
    pub healed_ns: Option<u64>,
    /// The injected clock errors.
    pub clocks: ClockErrors,
    /// A reference point for converting event times to wall-clock time. It holds the same instant as nanoseconds since
    /// the start of the run and as milliseconds since the Unix epoch.
    time_of_day: Option<(u64, i64)>,
    /// The observed bounds on cluster time.
    pub machine: ClusterTimes,
    /// The shortest session timeout of each consumer, in milliseconds.
    sessions: BTreeMap<&'h str, u64>,
    /// The time of the first attempt to close each consumer, by queue and consumer name.
    closed: BTreeMap<(&'h str, &'h str), u64>,
}

/// A client call and its outcome.
#[derive(Debug, Clone)]
pub struct CallFacts<'h> {
    /// The history index of the invocation.
    pub index: u64,
    /// The process that made the call.
    pub process: Process,
    /// The request.
    pub call: &'h Call,
    /// The time at which the call started.
    pub invoked_ns: u64,
    /// The time at which the call completed, or `u64::MAX` if it never did.
    pub ended_ns: u64,
    /// The outcome of the call, or `Info` if it never completed.
    pub kind: Kind,
    /// The response, if one was received.
    pub answer: Option<&'h Answer>,
}

impl CallFacts<'_> {
    /// Returns `true` if the call is known to have taken effect.
    pub fn is_ok(&self) -> bool {
        self.kind == Kind::Ok
    }

    /// Returns `true` if the call may have taken effect.
    pub fn is_possible(&self) -> bool {
        self.kind != Kind::Fail
    }
}

/// The clients' observations of one message in one queue. Requests are identified by their index in [`Facts::calls`].
#[derive(Debug, Clone, Default)]
pub struct CopyFacts<'h> {
    /// The test-assigned message ID, or `None` if no response revealed it.
    pub message: Option<u64>,
    /// The time at which a response first confirmed that the message was stored in this queue.
    pub confirmed_ns: Option<u64>,
    /// The observed leases, by token.
    pub leases: BTreeMap<u64, LeaseFacts<'h>>,
    /// The requests that settle this message, including transactions. Each request is paired with the lease token that
    /// it used.
    pub settlements: Vec<(usize, u64)>,
    /// The requests that recall, reschedule or expire this message.
    pub mutations: Vec<usize>,
    /// The message's state at the end of the run, if the message was still in its queue.
    pub found: Option<&'h Found>,
    /// The due time of the firing, if this message was published by a schedule.
    pub schedule_due_ms: Option<i64>,
    /// The source queue and the time of dead-lettering, if this message is a dead letter.
    pub died: Option<(&'h str, i64)>,
}

/// A lease that a client received.
#[derive(Debug, Clone, Copy)]
pub struct LeaseFacts<'h> {
    /// The delivery that carried the lease.
    pub delivered: &'h Delivered,
    /// The index in [`Facts::calls`] of the first call that returned the lease.
    pub call: usize,
    /// The time at which the client first received the lease.
    pub received_ns: u64,
    /// The name of the streaming consumer, or `None` if the message was received by polling.
    pub consumer: Option<&'h str>,
    /// The cluster time at which the lease was granted.
    pub leased_at_ms: i64,
}

/// A published message.
#[derive(Debug, Clone)]
pub struct MessageFacts<'h> {
    /// The message as the client submitted it.
    pub publication: &'h Publication,
    /// The requests that attempted to publish the message, as indexes into [`Facts::calls`].
    pub calls: Vec<usize>,
}

/// The final state of a message in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The message was acknowledged, directly or in a transaction.
    Acknowledged,
    /// The message was recalled.
    Recalled,
    /// The message expired or was rejected, and was then dead-lettered or dropped.
    Dead,
    /// The message was still in its queue at the end of the run.
    Present,
}

/// The proven and possible final states of a stored message, according to the history.
#[derive(Debug, Clone, Default)]
pub struct Endings {
    /// The final states that the message is known to have reached. Each is paired with the index of the call that
    /// caused it. The index is `None` if the state was inferred from a dead letter or from reading the queue at the end
    /// of the run.
    pub certain: Vec<(Ending, Option<u64>)>,
    /// The final states that are possible but not proven.
    pub possible: BTreeSet<Ending>,
}

impl<'h> Facts<'h> {
    /// Indexes a history.
    pub fn of(history: &'h History) -> Facts<'h> {
        let mut facts = Facts::default();
        facts.read_cluster_events(history);
        facts.read_calls(history);
        for position in 0..facts.calls.len() {
            facts.take_call(position);
        }
        facts.clocks.close();
        facts.machine = time_bounds(&facts);
        facts
    }

    /// Returns the partition of a message ID. An ordinary namespace counts as one partition.
    pub fn partition_of_id(&self, message_id: &str) -> usize {
        dwell_partitions::partition_of_key(message_id, self.partitions.max(1) as usize)
    }

    /// Returns the partition that has stored a sequence number.
    pub fn partition_of_sequence(&self, sequence: u64) -> usize {
        (sequence % u64::from(self.partitions.max(1))) as usize
    }

    fn read_cluster_events(&mut self, history: &'h History) {
        for event in &history.events {
            match &event.value {
                Value::ClusterEvent(ClusterEvent::Topology(topology)) => {
                    self.partitions = topology.partitions;
                    self.queues.extend(topology.queues.iter().map(|queue| (queue.name.as_str(), queue)));
                    self.exchanges.extend(topology.exchanges.iter().map(|exchange| (exchange.name.as_str(), exchange)));
                }
                Value::ClusterEvent(ClusterEvent::Clock { node, error_ms, drift_ppm }) => {
                    self.clocks.set(node, event.time_ns, ClockError { error_ms: *error_ms, drift_ppm: *drift_ppm });
                }
                Value::ClusterEvent(ClusterEvent::TimeOfDay { unix_ms }) => {
                    self.time_of_day = Some((event.time_ns, *unix_ms))
                }
                Value::ClusterEvent(ClusterEvent::Members { count }) => self.clocks.set_members(*count),
                Value::ClusterEvent(ClusterEvent::Started { node }) => self.clocks.start(node, event.time_ns),
                Value::ClusterEvent(ClusterEvent::Healed) => self.healed_ns = Some(event.time_ns),
                _ => {}
            }
        }
    }

    fn read_calls(&mut self, history: &'h History) {
        let mut open = BTreeMap::new();
        for event in &history.events {
            match &event.value {
                Value::Call(call) => {
                    open.insert(event.index, self.calls.len());
                    self.calls.push(CallFacts {
                        index: event.index,
                        process: event.process,
                        call,
                        invoked_ns: event.time_ns,
                        ended_ns: u64::MAX,
                        kind: Kind::Info,
                        answer: None,
                    });
                }
                Value::Answer { call, answer, .. } => {
                    if let Some(position) = open.remove(call) {
                        let call = &mut self.calls[position];
                        call.ended_ns = event.time_ns;
                        call.kind = event.kind;
                        call.answer = answer.as_ref();
                    }
                }
                Value::ClusterEvent(_) => {}
            }
        }
    }

    fn take_call(&mut self, position: usize) {
        let CallFacts { call, answer, ended_ns, .. } = self.calls[position].clone();
        match (call, answer) {
            (Call::Publish { messages, .. }, answer) => self.take_publish(position, messages, answer),
            (Call::Transact { leases, messages }, answer) => {
                self.take_publish(position, messages, answer);
                leases.iter().for_each(|lease| self.take_settlement(position, lease));
            }
            (Call::Settle { lease, .. }, _) => self.take_settlement(position, lease),
            (Call::Mutate { queue, sequence, .. }, _) => {
                self.copies.entry((queue, *sequence)).or_default().mutations.push(position);
            }
            (Call::Receive { queue, consumer }, Some(Answer::Received(deliveries))) => {
                for delivered in deliveries {
                    self.take_delivery(position, queue, consumer.as_deref(), delivered);
                }
            }
            (Call::OpenConsumer { consumer, session_timeout_ms, .. }, _) => {
                let shortest = self.sessions.entry(consumer).or_insert(*session_timeout_ms);
                *shortest = (*shortest).min(*session_timeout_ms);
            }
            (Call::CloseConsumer { queue, consumer }, _) => {
                let invoked_ns = self.calls[position].invoked_ns;
                self.closed.entry((queue, consumer)).or_insert(invoked_ns);
            }
            (Call::DeclareSchedule(schedule), _) => self.schedules.push((schedule, None)),
            (Call::StopSchedule { schedule: stopped }, Some(Answer::Schedule { fired })) => {
                for (schedule, known) in &mut self.schedules {
                    if schedule.schedule == *stopped {
                        *known = Some(*fired);
                    }
                }
            }
            (Call::Browse { queue }, Some(Answer::Found(found)))
                if self.healed_ns.is_some_and(|healed_ns| healed_ns <= ended_ns) =>
            {
                self.read.insert(queue, ended_ns);
                found.iter().for_each(|found| self.take_found(queue, found));
            }
            _ => {}
        }
    }

    fn take_publish(&mut self, position: usize, messages: &'h [Publication], answer: Option<&'h Answer>) {
        for publication in messages {
            let facts = MessageFacts { publication, calls: Vec::new() };
            self.messages.entry(publication.message).or_insert(facts).calls.push(position);
        }
        let Some(Answer::Published(stored)) = answer else { return };
        let ended_ns = self.calls[position].ended_ns;
        for (publication, Stored { copies, .. }) in messages.iter().zip(stored) {
            for stored in copies {
                let copy = self.copies.entry((&stored.queue, stored.sequence)).or_default();
                copy.confirmed_ns = Some(copy.confirmed_ns.map_or(ended_ns, |before| before.min(ended_ns)));
                // A publish that was deduplicated by `dedupe_id` may return the handle of a different message.
                if copy.message.is_none() && (!stored.duplicate || publication.dedupe_id.is_none()) {
                    copy.message = Some(publication.message);
                }
            }
        }
    }

    fn take_settlement(&mut self, position: usize, lease: &'h Lease) {
        let copy = self.copies.entry((&lease.queue, lease.sequence)).or_default();
        copy.settlements.push((position, lease.token));
    }

    fn take_delivery(&mut self, call: usize, queue: &'h str, consumer: Option<&'h str>, delivered: &'h Delivered) {
        let timeout_ms = self.queues.get(queue).map_or(0, |queue| queue.lease_timeout_ms);
        let lease = LeaseFacts {
            delivered,
            call,
            received_ns: self.calls[call].ended_ns,
            consumer,
            // Derive the lease's start time from its deadline. This is exact, because a client cannot extend a lease
            // before receiving it.
            leased_at_ms: delivered.deadline_ms.saturating_sub_unsigned(timeout_ms),
        };
        let copy = self.copies.entry((queue, delivered.sequence)).or_default();
        copy.message = Some(delivered.message);
        copy.schedule_due_ms = delivered.schedule_due_ms;
        copy.died = delivered.died.as_ref().map(|(queue, at_ms)| (queue.as_str(), *at_ms));
        // A consumer that reattaches receives its leases again, so keep the earliest delivery.
        copy.leases
            .entry(delivered.token)
            .and_modify(|known| {
                if lease.received_ns < known.received_ns {
                    *known = lease;
                }
            })
            .or_insert(lease);
        if let Some((died_in, _)) = &delivered.died {
            self.dead
                .entry((delivered.message, delivered.schedule_due_ms, died_in))
                .or_default()
                .insert((queue, delivered.sequence));
        }
    }

    fn take_found(&mut self, queue: &'h str, found: &'h Found) {
        let copy = self.copies.entry((queue, found.sequence)).or_default();
        copy.message = Some(found.message);
        copy.found = Some(found);
        copy.schedule_due_ms = found.schedule_due_ms;
        copy.died = found.died.as_ref().map(|(queue, at_ms)| (queue.as_str(), *at_ms));
        if let Some((died_in, _)) = &found.died {
            self.dead
                .entry((found.message, found.schedule_due_ms, died_in))
                .or_default()
                .insert((queue, found.sequence));
        }
    }

    /// Returns the details of the publish call that created a stored message. Returns `None` if the message is a dead
    /// letter or was published by a schedule.
    pub fn publication(&self, copy: &CopyFacts<'h>) -> Option<&MessageFacts<'h>> {
        if copy.died.is_some() {
            return None;
        }
        copy.message.and_then(|message| self.messages.get(&message))
    }

    /// Returns whether the queue and its dead-letter queue were both read at the end of the run. If so, every remaining
    /// message was observed.
    pub fn is_read(&self, queue: &str) -> bool {
        let dead_letters = self.queues.get(queue).and_then(|queue| queue.dead_letters.as_deref());
        self.read.contains_key(queue) && dead_letters.is_none_or(|queue| self.read.contains_key(queue))
    }

    /// Returns `true` if every declared queue was read at the end of the run.
    pub fn all_is_read(&self) -> bool {
        !self.queues.is_empty() && self.queues.keys().all(|queue| self.read.contains_key(queue))
    }

    /// Returns the shortest session timeout of a consumer, in milliseconds.
    pub fn session_timeout_ms(&self, consumer: &str) -> u64 {
        self.sessions.get(consumer).copied().unwrap_or(0)
    }

    /// Returns the dead letters created from a stored message. A valid history has at most one.
    pub fn dead_letters(&self, name: CopyName<'h>, copy: &CopyFacts<'h>) -> Option<&BTreeSet<CopyName<'h>>> {
        let message = copy.message.filter(|_| copy.died.is_none())?;
        self.dead.get(&(message, copy.schedule_due_ms, name.0))
    }

    /// Returns the time of the first attempt to close a consumer.
    pub fn closed(&self, queue: &str, consumer: &str) -> Option<u64> {
        self.closed.get(&(queue, consumer)).copied()
    }

    /// Converts a time since the start of the run to Unix milliseconds. Returns `None` if the history has no wall-clock
    /// reference.
    pub fn time_of_day_ms(&self, at_ns: u64) -> Option<f64> {
        let (known_ns, known_ms) = self.time_of_day?;
        Some(known_ms as f64 + (at_ns as f64 - known_ns as f64) / 1e6)
    }

    /// Returns `true` if the message was observed in a queue or as a dead letter, which proves that it was stored.
    pub fn is_seen(&self, message: u64) -> bool {
        self.machine.seen.contains(&message)
    }

    /// Returns the requests that may have rescheduled a stored message, each with the requested delay in milliseconds.
    pub fn reschedulings(&self, copy: &CopyFacts<'h>) -> impl Iterator<Item = (&CallFacts<'h>, u64)> {
        copy.mutations.iter().filter_map(|position| {
            let call = &self.calls[*position];
            match call.call {
                Call::Mutate { mutation: Mutation::Reschedule { delay_ms }, .. } if call.is_possible() => {
                    Some((call, *delay_ms))
                }
                _ => None,
            }
        })
    }

    /// Returns `true` if the call acknowledges messages, either directly or as part of a transaction.
    pub fn is_ack(call: &CallFacts<'_>) -> bool {
        matches!(call.call, Call::Settle { settlement: Settlement::Ack, .. } | Call::Transact { .. })
    }

    /// Returns the final states that a stored message is known to have reached, and those that it may have reached.
    pub fn endings(&self, name: CopyName<'h>, copy: &CopyFacts<'h>) -> Endings {
        let mut endings = Endings::default();
        for (position, _) in &copy.settlements {
            self.settlement_ends(&self.calls[*position], &mut endings);
        }
        for position in &copy.mutations {
            self.mutation_ends(&self.calls[*position], &mut endings);
        }
        // Later calls repeat this answer, so it counts once.
        let mut mutations = copy.mutations.iter().map(|position| &self.calls[*position]);
        if let Some(call) = mutations.find(|call| matches!(call.answer, Some(Answer::Mutated(Mutated::RetryCancelled))))
        {
            endings.certain.push((Ending::Recalled, Some(call.index)));
        }
        if let Some(message) = self.publication(copy)
            && let Some(batch) = message.publication.batch
            && self.machine.recalled_batches.contains(&(name.0.to_owned(), batch))
        {
            endings.possible.insert(Ending::Recalled);
        }
        let is_known = endings.certain.iter().any(|(ending, _)| *ending == Ending::Dead);
        if self.dead_letters(name, copy).is_some() && !is_known {
            endings.certain.push((Ending::Dead, None));
        }
        if self.queues.get(name.0).is_some_and(|queue| queue.dead_letters.is_none() && self.may_die(queue, copy)) {
            // Without a dead-letter queue, an expired or rejected message leaves no trace.
            endings.possible.insert(Ending::Dead);
        }
        if copy.found.is_some() {
            endings.certain.push((Ending::Present, None));
        }
        endings
    }

    /// Returns `true` if the queue's settings or a client could have caused the message to expire or be rejected.
    fn may_die(&self, queue: &QueueFacts, copy: &CopyFacts<'h>) -> bool {
        let expires = |message: &Publication| message.ttl_ms.is_some() || message.expires_at_ms.is_some();
        let calls = copy.settlements.iter().map(|(position, _)| position).chain(&copy.mutations);
        let is_requested = calls.map(|position| self.calls[*position].call).any(|call| {
            matches!(
                call,
                Call::Settle { settlement: Settlement::Reject, .. } | Call::Mutate { mutation: Mutation::Expire, .. }
            )
        });
        is_requested
            || queue.message_ttl_ms > 0
            || queue.delivery_limit > 0
            || self.publication(copy).is_none_or(|message| expires(message.publication))
    }

    fn settlement_ends(&self, call: &CallFacts<'h>, endings: &mut Endings) {
        match call.call {
            Call::Settle { settlement: Settlement::Ack, .. } if call.is_ok() => {
                endings.certain.push((Ending::Acknowledged, Some(call.index)));
            }
            Call::Settle { settlement: Settlement::Ack, .. } if call.is_possible() => {
                endings.possible.insert(Ending::Acknowledged);
            }
            Call::Settle { settlement: Settlement::Reject, .. } if call.is_ok() => {
                endings.certain.push((Ending::Dead, Some(call.index)));
            }
            Call::Transact { messages, .. } if call.is_possible() => {
                let seen = messages.iter().any(|message| self.is_seen(message.message));
                if call.is_ok() || seen {
                    endings.certain.push((Ending::Acknowledged, Some(call.index)));
                } else if messages.is_empty() || !self.all_is_read() {
                    // The transaction may have committed without leaving any evidence, either because it published no
                    // messages or because some queues were not read at the end of the run.
                    endings.possible.insert(Ending::Acknowledged);
                }
            }
            _ => {}
        }
    }

    fn mutation_ends(&self, call: &CallFacts<'h>, endings: &mut Endings) {
        let Call::Mutate { mutation, .. } = call.call else { return };
        let ending = match mutation {
            Mutation::Recall => Ending::Recalled,
            Mutation::Expire => Ending::Dead,
            Mutation::Reschedule { .. } => return,
        };
        match call.answer {
            Some(Answer::Mutated(Mutated::Done)) => endings.certain.push((ending, Some(call.index))),
            Some(Answer::Mutated(Mutated::DoneOrGone)) => drop(endings.possible.insert(ending)),
            // A recall with an unknown outcome may have succeeded without leaving any evidence. In contrast, a
            // successful expiry would have produced a dead letter.
            None if call.is_possible() && ending == Ending::Recalled => drop(endings.possible.insert(ending)),
            _ => {}
        }
    }
}

/// Derives the bounds on cluster time from the deliveries.
fn time_bounds(facts: &Facts<'_>) -> ClusterTimes {
    let mut times = ClusterTimes::default();
    for (name, copy) in &facts.copies {
        if let Some(message) = copy.message {
            times.seen.insert(message);
        }
        let published = facts.publication(copy).and_then(|message| message.calls.first());
        for lease in copy.leases.values() {
            let call = &facts.calls[lease.call];
            if lease.consumer.is_none() {
                times.upper.push((call.invoked_ns, lease.leased_at_ms));
            }
            let delivered = lease.delivered;
            let from_ns = if lease.consumer.is_none() { call.invoked_ns } else { 0 };
            let cluster_ms = lease.leased_at_ms;
            times.readings.push(Reading { from_ns, to_ns: lease.received_ns, cluster_ms, call: lease.call });
            if let Some(first) = published {
                let from_ns = facts.calls[*first].invoked_ns;
                let to_ns = lease.received_ns.min(copy.confirmed_ns.unwrap_or(u64::MAX));
                let cluster_ms = delivered.published_at_ms;
                times.upper.push((from_ns, cluster_ms));
                times.readings.push(Reading { from_ns, to_ns, cluster_ms, call: *first });
            }
            let released = delivered.delivery_count == 0 && delivered.due_at_ms > delivered.published_at_ms;
            if released && facts.queues.contains_key(name.0) {
                times.released.push((delivered.due_at_ms, lease.leased_at_ms, facts.partition_of_sequence(name.1)));
            }
        }
    }
    for call in &facts.calls {
        if let Call::MutateMatching { queue, batch } = call.call
            && call.is_possible()
        {
            times.recalled_batches.insert((queue.clone(), *batch));
        }
    }
    times.released.sort_unstable();
    times.upper.sort_unstable();
    let mut least = i64::MAX;
    for (_, at_ms) in times.upper.iter_mut().rev() {
        least = least.min(*at_ms);
        *at_ms = least;
    }
    times
}
