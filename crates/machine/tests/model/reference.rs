//! The reference model: plain structs without indexes, queried by linear search.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dwell_machine::{
    Binding, Command, ConflictAction, Content, Counts, Death, DeathReason, DeclareExchange, Effect, FiringOutcome,
    FiringRecord, HistoryEvent, HistoryEventKind, MessageRecord, MutationOutcome, Overflow, QueueKind, QueueSettings,
    Refusal, Reply, ScheduleDefinition, Totals, UserRecord,
};

/// A queue that has not been deleted.
#[derive(Debug, Clone)]
pub struct Queue {
    pub id: u64,
    pub name: String,
    pub kind: QueueKind,
    pub settings: QueueSettings,
    /// The originally declared settings, saved at the first update.
    pub declared: Option<QueueSettings>,
    pub declared_with: String,
    pub owner: String,
    pub created_at_ms: u64,
    pub totals: Totals,
    /// The consumer that received the most recent lease.
    pub last_served: u64,
    pub has_had_consumer: bool,
    /// Whether the queue waits for the tick that follows `paused_until_ms`.
    pub awaits_opening: bool,
    /// The time at which the queue was last used. Declaring the queue, updating it, receiving from it and removing its
    /// last consumer all count as use.
    pub last_used_ms: u64,
    /// The time at which a message was last added, removed, rejected or deduplicated.
    pub last_moved_ms: u64,
    /// The key of the single active consumer, or 0 if there is none.
    pub active_consumer: u64,
    /// Maps each ordering group to the sequence number of its in-progress message.
    pub current: BTreeMap<String, u64>,
    /// All events since the queue was created, oldest first, by message ID.
    pub history: BTreeMap<String, Vec<HistoryEvent>>,
}

/// The state of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Scheduled,
    Ready,
    /// The message is leased. A `deadline_ms` of 0 means that the lease has no timeout.
    Leased {
        token: u64,
        consumer: u64,
        deadline_ms: u64,
    },
    /// The message is a dead letter that could not be routed.
    /// A message that a delayed exchange could not route has no reason.
    Retained(Option<DeathReason>),
    /// The message has failed in a queue without a dead-letter target. `at_ms` starts its retention period.
    Failed {
        reason: DeathReason,
        at_ms: u64,
    },
}

/// The newest versions of a message ID that a queue has finished.
#[derive(Debug, Default, Clone, Copy)]
pub struct Finished {
    pub any: u64,
    /// The newest one that a handler may have received.
    pub received: u64,
}

/// How far a job has come with any handler: in any queue, before any retry, or as a message that it has replaced.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    #[default]
    Never,
    Received,
    /// An attempt ended without its handler being known to have stopped.
    MayBeRunning,
}

/// A stored message.
#[derive(Debug, Clone)]
pub struct Message {
    pub queue: u64,
    pub record: MessageRecord,
    /// The ready time that determines the delivery order. Unlike the ready time in `record`, it is updated when the
    /// message is rescheduled or is requeued with a delay.
    pub due_at_ms: u64,
    /// The expiry time, or 0 if the message never expires. Unlike the expiry time in `record`, it is updated when the
    /// message is rescheduled.
    pub expires_at_ms: u64,
    pub delivery_count: u32,
    pub requeued: u32,
    /// Whether the message must be delivered in isolation, because it may have crashed a consumer.
    pub alone: bool,
    pub exposure: Exposure,
    /// The order among the messages with the same priority and due time.
    pub rank: u64,
    /// Whether the message is in this queue because it has failed in another one.
    pub is_dead_letter: bool,
    /// Whether the holder of the lease has other messages too.
    pub is_shared: bool,
    /// The start of the series of publishes that have changed the due time since the last delivery, or 0.
    pub debounced_since_ms: u64,
    pub place: Place,
    /// The newer message with the same ID that waits for this message's lease to end.
    pub successor: Option<u64>,
    /// The number of bytes that the message adds to its queue's size.
    pub size: u64,
    /// The queue, reason and exchange that were recorded when the message was first dead-lettered.
    pub first_death: Option<Death>,
    /// Whether routing of this message is deferred until its due time.
    pub routes_due: bool,
    /// The reason that the consumer gave in its nack, if the message is retained or failed.
    pub error: String,
}

impl Message {
    /// Returns `size` plus the error that is stored with a retained or failed message.
    pub fn stored_bytes(&self) -> u64 {
        self.size + if self.is_parked() { self.error.len() as u64 } else { 0 }
    }

    pub fn is_retained(&self) -> bool {
        matches!(self.place, Place::Retained(_))
    }

    pub fn is_failed(&self) -> bool {
        matches!(self.place, Place::Failed { .. })
    }

    pub fn is_parked(&self) -> bool {
        self.is_retained() || self.is_failed()
    }

    pub fn is_leased(&self) -> bool {
        matches!(self.place, Place::Leased { .. })
    }

    pub fn has_run(&self) -> bool {
        self.delivery_count + self.requeued > 0 || self.exposure == Exposure::MayBeRunning
    }

    pub fn inherit(&mut self, exposure: Exposure) {
        self.exposure = self.exposure.max(exposure);
    }
}

/// A removed message that is waiting to be dead-lettered or routed.
#[derive(Debug, Clone)]
pub struct Dead {
    pub sequence: u64,
    pub message: Message,
    /// The dead-letter reason, or `None` if this is a delayed message that is due to be routed.
    pub reason: Option<DeathReason>,
    /// The reason that the consumer gave in its nack.
    pub error: String,
    /// The name of the source queue. It is copied here because the queue may be deleted before the message is
    /// processed.
    pub name: String,
    pub owner: String,
    pub settings: QueueSettings,
    /// The time at which the message was removed.
    pub at_ms: u64,
    /// Whether this is another attempt to route a retained message.
    pub was_retained: bool,
    /// Whether the source queue has ever had workers.
    pub had_workers: bool,
}

impl Dead {
    /// Returns the message as its queue keeps it.
    pub fn parked(&self, place: Place) -> Message {
        Message { place, error: self.error.clone(), due_at_ms: self.at_ms, expires_at_ms: 0, ..self.message.clone() }
    }
}

/// A consumer session. After a disconnect, the session stays alive until its timeout expires.
#[derive(Debug, Clone)]
pub struct Consumer {
    pub consumer_id: String,
    pub queue: u64,
    pub attachment: u64,
    pub credit: u64,
    pub session_timeout_ms: u64,
    /// The time at which the session expires, or `None` while a stream is attached.
    pub session_deadline_ms: Option<u64>,
    pub left_in_order: bool,
    /// The highest lease token whose delivery counts as an attempt if the stream fails. This covers every delivery that
    /// the client reported as started, plus the next one. `None` if the client did not report its progress.
    pub tried_through: Option<u64>,
    pub tried_several: bool,
    pub priority: i32,
    pub exclusive: bool,
    pub exclusive_owner: bool,
    pub cancelled: bool,
    pub supports_demand: bool,
    /// The number of requested messages, or `None` if the consumer prefetches.
    pub demand: Option<u32>,
}

impl Consumer {
    pub fn has_tried(&self, token: u64) -> bool {
        !self.left_in_order && self.tried_through.is_none_or(|last| token <= last)
    }
}

/// The retained state of an idempotent producer.
#[derive(Debug, Default, Clone)]
pub struct Producer {
    /// The digest and outcome of every request that the producer has sent.
    pub outcomes: Vec<(u64, Reply)>,
    pub is_durable: bool,
    pub position: bytes::Bytes,
    pub last_seen_ms: u64,
}

#[derive(Debug, Clone)]
pub struct Schedule {
    pub id: u64,
    pub definition: ScheduleDefinition,
    pub version: u32,
    pub paused: bool,
    pub next_due_ms: Option<u64>,
    /// The time at which the schedule finished. A schedule finishes when it will never fire again.
    pub finished_at_ms: u64,
    pub misfires: u32,
    /// The number of firings, excluding skipped ones.
    pub fired: u64,
    pub skipped: u64,
    pub history: Vec<FiringRecord>,
    /// The firings still pending from earlier definitions of the schedule, as `(due time, firing time)`.
    pub held: Vec<(u64, u64)>,
    /// The number of firings that have counted against `firings_max`.
    pub counted: u32,
    /// The messages of the last run, as `(queue ID, sequence number, message ID)`.
    pub last_run: Vec<(u64, u64, String)>,
    /// The number of consecutive failed attempts.
    pub failures: u32,
    pub retry_at_ms: Option<u64>,
}

/// The result of applying one log entry to the reference model.
#[derive(Debug, Default)]
pub struct Outcome {
    pub replies: Vec<Reply>,
    /// The side effects, in order. Delivery effects do not include the message itself.
    pub effects: Vec<Effect>,
    /// The queues whose blocked receive requests must be woken, because this log entry made a message available but did
    /// not deliver it.
    pub wakes_required: BTreeSet<u64>,
    /// The queues that had a message available at some point while this log entry was being applied. Receive requests
    /// that are blocked on these queues may be woken, but do not have to be.
    pub wakes_allowed: BTreeSet<u64>,
    pub released_due_ms: Vec<u64>,
    /// The outcomes of schedule firings.
    pub fired: Vec<FiringOutcome>,
}

/// A naive implementation of the state machine.
#[derive(Debug, Default, Clone)]
pub struct Reference {
    pub now_ms: u64,
    /// The number of times that cluster time has been set.
    pub time_changes: u64,
    pub is_time_being_set: bool,
    /// Write patterns by user name.
    pub write_grants: BTreeMap<String, String>,
    /// Whether retained dead letters are waiting for another routing attempt.
    pub is_retry_pending: bool,
    pub retry_paused_until_ms: u64,
    /// Whether a deleted queue has retained dead letters that the next tick will clean up.
    pub has_letters_to_clean_up: bool,
    /// Queues in ascending ID order.
    pub queues: Vec<Queue>,
    /// Messages by sequence number.
    pub messages: BTreeMap<u64, Message>,
    /// Consumers by key.
    pub consumers: BTreeMap<u64, Consumer>,
    pub producers: BTreeMap<String, Producer>,
    pub exchanges: BTreeMap<String, DeclareExchange>,
    /// The bindings, keyed by ID. IDs are assigned in creation order.
    pub bindings: BTreeMap<u64, Binding>,
    pub schedules: BTreeMap<String, Schedule>,
    pub users: BTreeMap<String, UserRecord>,
    pub last_user: u64,
    /// The deduplication entries, keyed by queue ID and `dedupe_id`. Each value holds the original message's sequence
    /// number and the entry's expiry time. An entry without an expiry time is kept until the message is removed.
    pub dedupe: BTreeMap<(u64, String), (u64, Option<u64>)>,
    /// The sequence numbers of all messages that were stored as `unique`.
    pub unique: BTreeSet<u64>,
    /// The messages removed from each queue, oldest first, as (sequence number, message ID, final outcome) tuples.
    pub endings: BTreeMap<u64, Vec<(u64, String, MutationOutcome)>>,
    /// The version below which messages may not arrive, by queue and message ID.
    pub finished_versions: BTreeMap<(u64, String), Finished>,
    /// The indexes in `endings` of the messages that died after a lost lease, by queue.
    pub lost_endings: BTreeSet<(u64, usize)>,
    pub last_queue: u64,
    pub last_sequence: u64,
    pub last_token: u64,
    pub last_consumer: u64,
    pub last_binding: u64,
    pub last_schedule: u64,
    /// The exposure with which the next message is stored.
    pub inherited_exposure: Exposure,
    pub deaths: VecDeque<Dead>,
    pub effects: Vec<Effect>,
    pub released_due_ms: Vec<u64>,
    /// The outcomes of the schedule firings in the current log entry.
    pub fired: Vec<FiringOutcome>,
    /// The sequence numbers of the messages that became ready while the current log entry was being applied.
    pub fresh: BTreeSet<u64>,
    /// The sequence numbers of the messages that were deliverable before the current log entry.
    waited_before: BTreeSet<u64>,
    /// The queues in which the current command unblocked an ordering group. The state machine may wake receivers on
    /// these queues, because the group's next message may have become deliverable, even if only briefly.
    pub turns_ended: BTreeSet<u64>,
    /// The queues that deliver nothing until the current transaction ends.
    pub suspended: BTreeSet<u64>,
    pub wakes_allowed: BTreeSet<u64>,
}

impl Reference {
    /// Applies the commands of one log entry at time `at_ms`.
    pub fn apply(&mut self, at_ms: u64, commands: &[Command]) -> Outcome {
        self.now_ms = self.now_ms.max(at_ms);
        self.fresh.clear();
        self.waited_before = self.waiting();
        let mut replies = Vec::new();
        for command in commands {
            self.request_retry(command);
            replies.push(self.command(command).unwrap_or_else(Reply::Refused));
            self.process_deaths();
        }
        // Single-active-consumer queues never have blocked receive requests, so there is nothing to wake.
        let lasting = |sequence: &u64| {
            let single = self.queue(self.messages[sequence].queue).settings.single_active_consumer;
            !single && !self.is_expired(*sequence)
        };
        let come = self.promote_group_head().into_iter().filter(lasting);
        Outcome {
            replies,
            wakes_required: come.map(|sequence| self.messages[&sequence].queue).collect(),
            wakes_allowed: std::mem::take(&mut self.wakes_allowed),
            effects: std::mem::take(&mut self.effects),
            released_due_ms: std::mem::take(&mut self.released_due_ms),
            fired: std::mem::take(&mut self.fired),
        }
    }

    fn command(&mut self, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::DeclareQueue(declare) => self.declare(declare),
            Command::UpdateQueue(update) => self.update(update),
            Command::DeleteQueue(delete) => self.delete(delete),
            Command::Publish(publish) => self.publish(publish),
            Command::Transact(transact) => self.transact(transact),
            Command::Attach(attach) => self.attach(attach),
            Command::Detach(detach) => Ok(self.detach(detach)),
            Command::SetCredit(credit) => Ok(self.set_credit(credit)),
            Command::Demand(demand) => Ok(self.demand(demand)),
            Command::Receive(receive) => self.receive(receive),
            Command::Ack(ack) => self.ack(ack),
            Command::Nack(nack) => self.nack(nack),
            Command::Extend(extend) => self.extend(extend),
            Command::Release(_) => Ok(self.release()),
            Command::DetachAll(_) => Ok(self.detach_all()),
            Command::DeclareExchange(declare) => self.declare_exchange(declare),
            Command::DeleteExchange(delete) => self.delete_exchange(delete),
            Command::Bind(binding) => self.bind(binding),
            Command::Unbind(unbind) => self.unbind(&unbind.binding),
            Command::Mutate(mutate) => self.mutate(mutate),
            Command::MutateById(mutate) => self.mutate_by_id(mutate),
            Command::MutateMatching(mutate) => self.mutate_matching(mutate),
            Command::MoveMatching(command) => self.move_matching(command),
            Command::DeclareSchedule(declare) => self.declare_schedule(declare),
            Command::DeleteSchedule(delete) => self.delete_schedule(delete),
            Command::ControlSchedule(control) => self.control_schedule(control),
            // The cluster's identity does not affect queues.
            Command::Identify(_) => Ok(Reply::Done),
            Command::AdvanceIds(_) => panic!("advancing IDs is tested separately"),
            Command::Take(_) | Command::ReplayTopologyChange(_) | Command::ConfirmTopologyChanges(_) => {
                panic!("partitions are tested separately")
            }
            Command::FireSchedules(_) => panic!("workloads have too few schedules to leave firings pending"),
            Command::OpenConsoleSession(_) | Command::TouchConsoleSessions(_) | Command::EndConsoleSessions(_) => {
                panic!("console sessions are tested separately")
            }
            Command::ReportOutbox(_) | Command::MarkOutboxAbsent(_) | Command::DeleteOutbox(_) => {
                panic!("outboxes are tested separately")
            }
            Command::DeclareCalendar(_) | Command::ImportDates(_) | Command::DeleteCalendar(_) => {
                panic!("calendars are tested separately")
            }
            Command::DeclareFile(_) | Command::RecordFileObject(_) => panic!("files are tested separately"),
            Command::ResumeNamespace(_) => panic!("pauses are tested separately"),
            Command::SetStorageLimits(_) => panic!("storage limits are tested separately"),
            Command::Pinned(_) => panic!("pinned commands are tested separately"),
            Command::RequestErasure(()) | Command::ForgetHistory(_) => panic!("erasure is tested separately"),
            Command::RenewTimeZones(_) => panic!("workloads contain no cron schedules or tzdb updates"),
            Command::CreateNamespace(_)
            | Command::UpdateNamespace(_)
            | Command::DeleteNamespace(_)
            | Command::FinishDeletion(_)
            | Command::PlaceNamespace(_)
            | Command::SettleNamespace(_)
            | Command::DrainNode(_) => panic!("catalog commands are tested by a separate model"),
            Command::SetPolicy(_) | Command::DeletePolicy(_) | Command::SetDefaultQueueType(_) => {
                panic!("policy commands are tested separately")
            }
            Command::DeleteProducer(command) => {
                let producer_id = command.producer_id.clone();
                self.producers
                    .remove(&producer_id)
                    .map(|_| Reply::Done)
                    .ok_or(Refusal::ProducerNotFound { producer_id })
            }
            Command::SetWriteGrants(grants) => {
                self.write_grants.extend(grants.patterns.clone());
                Ok(Reply::Done)
            }
            Command::PutUser(put) => self.put_user(put),
            Command::SyncExternalUser(_) => panic!("external users are tested separately"),
            Command::SetSuspension(_) => panic!("suspensions are tested separately"),
            Command::HoldPush(_) => panic!("push is tested separately"),
            Command::RemoveUser(remove) => self.remove_user(remove),
            Command::SetClusterTime(set) => self.set_cluster_time(set),
        }
    }

    /// Routes dead letters and dispatches ready messages until no work remains.
    pub fn process_deaths(&mut self) {
        loop {
            while let Some(dead) = self.deaths.pop_front() {
                self.route_dead_letter(&dead);
            }
            let queues: Vec<u64> = self.queues.iter().map(|queue| queue.id).collect();
            for queue in queues {
                self.dispatch(queue);
            }
            let come: Vec<u64> =
                self.promote_group_head().iter().map(|sequence| self.messages[sequence].queue).collect();
            self.wakes_allowed.extend(come);
            for queue in std::mem::take(&mut self.turns_ended) {
                if self.queues.iter().any(|at| at.id == queue) {
                    self.allow_wake(queue);
                }
            }
            if self.deaths.is_empty() {
                let finished = std::mem::take(&mut self.finished_versions).into_iter();
                self.finished_versions = finished.filter(|((_, id), _)| self.is_tracked(id)).collect();
                return;
            }
        }
    }

    /// Returns the deliverable messages of all queues.
    fn waiting(&self) -> BTreeSet<u64> {
        let open = self.queues.iter().filter(|queue| self.may_deliver(queue.id));
        open.flat_map(|queue| self.eligible(queue.id)).collect()
    }

    /// Returns the deliverable messages that became available or were requeued during the current log entry.
    fn promote_group_head(&self) -> Vec<u64> {
        let is_new = |sequence: &u64| self.fresh.contains(sequence) || !self.waited_before.contains(sequence);
        self.waiting().into_iter().filter(is_new).collect()
    }

    /// Returns the ID of the queue called `name`.
    pub fn find(&self, name: &str) -> Result<u64, Refusal> {
        let queue = self.queues.iter().find(|queue| queue.name == name);
        queue.map(|queue| queue.id).ok_or_else(|| Refusal::QueueNotFound { queue: name.into() })
    }

    pub fn queue(&self, id: u64) -> &Queue {
        self.queues.iter().find(|queue| queue.id == id).expect("a referenced queue should exist")
    }

    pub fn queue_mut(&mut self, id: u64) -> &mut Queue {
        self.queues.iter_mut().find(|queue| queue.id == id).expect("a referenced queue should exist")
    }

    pub fn totals(&mut self, queue: u64) -> &mut Totals {
        &mut self.queue_mut(queue).totals
    }

    pub fn message(&mut self, sequence: u64) -> &mut Message {
        self.messages.get_mut(&sequence).expect("a referenced message should exist")
    }

    /// Returns the number of bytes that a message with this content adds to a queue's size.
    pub fn size_of(&self, content: &Content) -> u64 {
        let headers: usize = content.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let types: usize = content.header_types.keys().map(|name| name.len() + 1).sum();
        (content.body.len() + headers + types) as u64
    }

    /// Counts a queue's messages by state.
    pub fn counts(&self, queue: u64) -> Counts {
        let mut counts = Counts::default();
        for message in self.messages.values().filter(|message| message.queue == queue) {
            counts.bytes += message.stored_bytes();
            match message.place {
                Place::Scheduled => counts.scheduled += 1,
                Place::Ready => counts.ready += 1,
                Place::Leased { .. } => counts.leased += 1,
                Place::Retained(_) => counts.retained += 1,
                Place::Failed { .. } => counts.failed += 1,
            }
        }
        counts
    }

    /// Counts a queue's messages in all states.
    pub fn total(&self, queue: u64) -> u64 {
        self.messages.values().filter(|message| message.queue == queue).count() as u64
    }

    /// Counts a queue's leased messages.
    pub fn leased_count(&self, queue: u64) -> u64 {
        let leased = |message: &&Message| message.queue == queue && matches!(message.place, Place::Leased { .. });
        self.messages.values().filter(leased).count() as u64
    }

    /// Counts a queue's consumers, including cancelled ones.
    pub fn consumer_count(&self, queue: u64) -> u64 {
        self.consumers.values().filter(|consumer| consumer.queue == queue && !consumer.exclusive_owner).count() as u64
    }

    /// Counts a queue's consumers, excluding cancelled ones.
    pub fn active_consumer_count(&self, queue: u64) -> u64 {
        self.consumers
            .values()
            .filter(|consumer| consumer.queue == queue && !consumer.exclusive_owner && !consumer.cancelled)
            .count() as u64
    }

    /// Returns the consumer key and session of a queue's exclusive owner.
    pub fn exclusive_owner(&self, queue: u64) -> Option<(&u64, &Consumer)> {
        self.consumers.iter().find(|(_, consumer)| consumer.queue == queue && consumer.exclusive_owner)
    }

    /// Returns whether adding `more` body bytes would exceed the queue's `ready_bytes_max`.
    pub fn has_too_much_ready(&self, queue: u64, more: usize) -> bool {
        (1..self.ready_bytes(queue) + more as u64).contains(&self.queue(queue).settings.ready_bytes_max)
    }

    /// Returns the value that a queue compares with `ready_bytes_max`.
    pub fn ready_bytes(&self, queue: u64) -> u64 {
        let sizes = self.limited(queue).map(|message| match message.place {
            Place::Ready => message.record.content.body.len() as u64,
            Place::Scheduled | Place::Retained(_) | Place::Failed { .. } | Place::Leased { .. } => 0,
        });
        sizes.sum()
    }

    /// Returns the values that a queue compares with `messages_max` and `bytes_max`.
    pub fn load(&self, queue: u64) -> (u64, u64) {
        let limits_ready = self.queue(queue).settings.limits_ready;
        let counts = |message: &&Message| !limits_ready || message.place == Place::Ready;
        (self.limited(queue).filter(counts).count() as u64, self.limited(queue).map(Message::stored_bytes).sum())
    }

    /// Returns the messages that a queue's limits apply to. Failed messages never count, and a queue that evicts
    /// ignores its retained dead letters.
    fn limited(&self, queue: u64) -> impl Iterator<Item = &Message> {
        let rejects = self.queue(queue).settings.overflow() == Overflow::Reject;
        let counts = move |message: &Message| !message.is_parked() || rejects && message.is_retained();
        self.messages.values().filter(move |message| message.queue == queue && counts(message))
    }

    /// Returns the sequence numbers of the messages leased to a consumer, in ascending order.
    pub fn held_by(&self, consumer: u64) -> Vec<u64> {
        let held = |message: &Message| matches!(message.place, Place::Leased { consumer: by, .. } if by == consumer);
        self.messages.iter().filter(|(_, message)| held(message)).map(|(sequence, _)| *sequence).collect()
    }

    /// Removes a message, records its final outcome, and unblocks its ordering group.
    pub fn remove_message(&mut self, sequence: u64, event: HistoryEvent) -> Message {
        let kind = event.kind();
        let end = final_outcome(kind, &self.messages[&sequence]);
        let Message { record, queue, delivery_count, requeued, exposure, routes_due, .. } =
            self.messages[&sequence].clone();
        let lease_lost = exposure == Exposure::MayBeRunning;
        let is_final = match kind {
            HistoryEventKind::Expired | HistoryEventKind::Evicted | HistoryEventKind::Replaced => {
                delivery_count + requeued > 0 || lease_lost
            }
            _ => !routes_due,
        };
        if is_final && replaces_in(&record, queue) {
            let version = if record.version == 0 { sequence } else { record.version };
            self.finish(queue, &record.content.message_id, version, end != MutationOutcome::Recalled);
        }
        if lease_lost && matches!(end, MutationOutcome::Expired | MutationOutcome::Discarded) {
            self.lost_endings.insert((queue, self.endings.get(&queue).map_or(0, Vec::len)));
        }
        // The event of a message that is to be routed is recorded with the result.
        if event.disposition == 0 && kind != HistoryEventKind::Routed {
            self.record_event(sequence, event);
        }
        self.release_successor(sequence);
        self.release_group(sequence);
        let message = self.messages.remove(&sequence).expect("a referenced message should exist");
        self.record_activity(message.queue);
        let message_id = message.record.content.message_id.clone();
        self.endings.entry(message.queue).or_default().push((sequence, message_id, end));
        // If the message was recalled or was published as `unique`, allow its deduplication ID to be reused. This
        // requires the ID to be stored in the message's record.
        let is_kept = !message.record.dedupe_id.is_empty();
        let is_recalled = matches!(kind, HistoryEventKind::Recalled | HistoryEventKind::Revoked);
        self.dedupe.retain(|_, (first, until_ms)| *first != sequence || !is_kept || until_ms.is_some() && !is_recalled);
        message
    }

    /// Makes the message `to` the current message of its group, if `from` is.
    pub fn hand_over(&mut self, from: u64, to: u64) {
        let current = &mut self.queue_mut(self.messages[&from].queue).current;
        current.values_mut().filter(|it| **it == from).for_each(|it| *it = to);
    }

    /// Unblocks the message's ordering group so that its next message can be delivered.
    pub fn release_group(&mut self, sequence: u64) {
        let queue = self.messages[&sequence].queue;
        self.queue_mut(queue).current.retain(|_, current| *current != sequence);
        if !self.messages[&sequence].record.group.is_empty() {
            self.turns_ended.insert(queue);
        }
    }
}

fn final_outcome(event: HistoryEventKind, message: &Message) -> MutationOutcome {
    match event {
        HistoryEventKind::Acknowledged => MutationOutcome::Acknowledged,
        HistoryEventKind::Recalled | HistoryEventKind::Revoked => message.recall_outcomes().1,
        HistoryEventKind::Replaced => MutationOutcome::Replaced,
        HistoryEventKind::Expired => MutationOutcome::Expired,
        HistoryEventKind::Moved => MutationOutcome::Gone,
        HistoryEventKind::Routed => MutationOutcome::Routed,
        _ => MutationOutcome::Discarded,
    }
}

/// Returns whether a stored message discards older bodies in a queue.
pub fn replaces_in(record: &MessageRecord, queue: u64) -> bool {
    let actions = [ConflictAction::Replace, ConflictAction::ReplaceBody].map(|action| Some(action.into()));
    actions.contains(&record.conflict_action) && [0, queue].contains(&record.conflict_queue)
}
