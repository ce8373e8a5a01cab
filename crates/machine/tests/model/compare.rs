//! Applies the same workload to the state machine and the reference model, and compares them after every log entry.

use std::collections::BTreeSet;

use bytes::Bytes;
use dwell_machine::{
    Ack, Applied, BulkCounts, Command, DeleteExchange, DeleteProducer, DeleteQueue, DeleteSchedule, DetachAll, DryRun,
    Effect, Filter, Lease, Machine, MemoryStore, MessageRecord, MoveMatching, MutateMatching, Mutation, Recall,
    Receive, Release, Reply, SetClusterTime, StoreError, Table, UpdateQueue, holding_queue,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::model::reference::{Outcome, Reference};
use crate::model::store::StrictStore;
use crate::model::workload::{
    Client, Clock, DURABLE_PRODUCER, EXCHANGES, QUEUES, SCHEDULES, START_MS, Step, discarding_defaults,
};

pub type Checked = Result<(), TestCaseError>;

/// The maximum number of ticks or batches that the state machine may take to finish its pending work.
pub const TICKS_MAX: usize = 100;
/// The limit on the number of receive rounds when draining the queues. Each ordering group yields only one message per
/// round.
const ROUNDS_MAX: usize = 1000;
/// The time after which all temporary state, such as deduplication IDs and stored replies, has expired.
pub const FORGOTTEN_AFTER_MS: u64 = 8 * 24 * 60 * 60 * 1000;

/// A state machine and the reference model that it is compared with.
pub struct Pair {
    pub machine: Machine,
    pub store: MemoryStore,
    pub reference: Reference,
    client: Client,
    clock_ms: u64,
}

impl Pair {
    pub fn new() -> Result<Self, TestCaseError> {
        let store = MemoryStore::default();
        let machine = open(&store)?;
        let reference = Reference::default();
        let client = Client::default();
        Ok(Self { machine, store, reference, client, clock_ms: START_MS })
    }

    /// Runs one step of the generated workload.
    pub fn step(&mut self, step: &Step) -> Checked {
        match step {
            Step::Entry { clock, ops } => {
                self.clock_ms = clock.after(self.clock_ms);
                let mut entry = Vec::new();
                for op in ops {
                    match self.client.command(op, self.clock_ms) {
                        Command::MutateMatching(mutate) => {
                            self.entry(std::mem::take(&mut entry))?;
                            self.mutate_matching(mutate)?;
                        }
                        Command::MoveMatching(command) => {
                            self.entry(std::mem::take(&mut entry))?;
                            self.move_matching(command)?;
                        }
                        command => entry.push(command),
                    }
                }
                self.entry(entry).map(|_| ())
            }
            Step::Restart => {
                self.machine = open(&self.store)?;
                self.compare_views()
            }
            Step::Settle { clock } => self.settle(*clock),
            Step::SetTime { clock, is_stale } => {
                let after_ms = clock.after(self.clock_ms);
                let before_ms = std::mem::replace(&mut self.clock_ms, after_ms);
                let expected_now_ms = self.machine.now_ms();
                let expected_epoch = self.machine.time_changes();
                let expected_epoch = expected_epoch + u64::from(*is_stale);
                let set = SetClusterTime { at_ms: self.clock_ms, expected_now_ms, expected_epoch };
                if let [Reply::Refused(_)] = self.entry(vec![Command::SetClusterTime(set)])?.as_slice() {
                    self.clock_ms = before_ms;
                }
                Ok(())
            }
        }
    }

    /// Applies one log entry to both the state machine and the reference model, compares the results, and returns the
    /// replies.
    pub fn entry(&mut self, commands: Vec<Command>) -> Result<Vec<Reply>, TestCaseError> {
        let expected = self.reference.apply(self.clock_ms, &commands);
        let actual = self.apply(commands)?;
        self.compare_outcomes(&expected, &actual)?;
        self.compare_views()?;
        Ok(actual.replies)
    }

    fn apply(&mut self, commands: Vec<Command>) -> Result<Applied, TestCaseError> {
        let mut store = StrictStore::new(&mut self.store);
        let applied = self.machine.apply(&mut store, self.clock_ms, commands.clone()).map_err(fault)?;
        // The model has no timers for draining consumers, which few workloads reach.
        prop_assume!(!store.has_seen_drain);
        self.client.observe(&commands, &applied);
        Ok(applied)
    }

    /// Runs a bulk mutation. The state machine processes it in batches, while the reference model processes it all at
    /// once.
    pub fn mutate_matching(&mut self, mutate: MutateMatching) -> Checked {
        let step = |cursor| MutateMatching { cursor, ..mutate.clone() };
        let mut dry_run = DryRun::default();
        self.in_steps(
            |cursor| Command::MutateMatching(step(cursor)),
            |pair, cursor| dry_run.count_mutation(&pair.machine, &pair.store, &step(cursor), pair.reference.now_ms),
        )
    }

    /// Like [`Self::mutate_matching`], for a move.
    fn move_matching(&mut self, command: MoveMatching) -> Checked {
        let step = |cursor| MoveMatching { cursor, ..command.clone() };
        let mut dry_run = DryRun::default();
        self.in_steps(
            |cursor| Command::MoveMatching(step(cursor)),
            |pair, cursor| dry_run.count_move(&pair.machine, &pair.store, &step(cursor), pair.reference.now_ms),
        )
    }

    fn in_steps(
        &mut self,
        command: impl Fn(Bytes) -> Command,
        mut count: impl FnMut(&Pair, Bytes) -> Result<Reply, StoreError>,
    ) -> Checked {
        let expected = self.reference.apply(self.clock_ms, &[command(Bytes::new())]);
        let counted = summed(&expected.replies[0], |cursor| count(self, cursor).map_err(fault))?;
        check_prediction(&counted, &expected.replies[0])?;
        let mut actual = Applied::default();
        let reply = summed(&expected.replies[0], |cursor| {
            let mut applied = self.apply(vec![command(cursor)])?;
            actual.effects.extend(unknown(applied.effects, &actual.effects));
            Ok(applied.replies.remove(0))
        })?;
        actual.replies = vec![reply];
        self.compare_outcomes(&expected, &actual)?;
        self.compare_views()
    }

    /// Advances the clock and processes all due timers. The state machine may need several timer ticks for this, while
    /// the reference model needs only one.
    pub fn settle(&mut self, clock: Clock) -> Checked {
        self.clock_ms = clock.after(self.clock_ms);
        let expected = self.reference.apply(self.clock_ms, &[]);
        let mut actual = self.apply(Vec::new())?;
        self.compare_outcomes(&expected, &actual)?;
        let mut expected = self.reference.apply(self.clock_ms, &[Command::Release(Release::default())]);
        expected.replies.clear();
        for _ in 0..TICKS_MAX {
            if self.machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > self.machine.now_ms()) {
                self.compare_outcomes(&expected, &actual)?;
                self.compare_views()?;
                return self.compare_rows();
            }
            let applied = self.apply(vec![Command::Release(Release::default())])?;
            actual.effects.extend(unknown(applied.effects, &actual.effects));
            actual.released.extend(applied.released);
        }
        Err(TestCaseError::fail(format!("work is still due after {TICKS_MAX} release entries")))
    }

    /// Consumes all remaining messages, deletes all declared resources, and checks that no data is leaked in the store.
    pub fn drain(&mut self) -> Checked {
        // Disable consumers, schedules, dead-lettering and backoff, so that they do not interfere with the receive
        // requests below.
        let fields =
            ["paused", "paused_until_ms", "dead_letter", "failed", "backoff", "default_delay_ms", "concurrency_max"];
        let calm = |queue: &str| UpdateQueue {
            queue: queue.into(),
            settings: discarding_defaults(),
            fields: fields.map(str::to_owned).into(),
        };
        let mut commands = vec![Command::DetachAll(DetachAll {})];
        let schedules = SCHEDULES.map(|schedule| DeleteSchedule { schedule: schedule.into() });
        commands.extend(schedules.map(Command::DeleteSchedule));
        commands.extend(QUEUES.map(calm).map(Command::UpdateQueue));
        // Advance the test clock to cluster time, because sessions cannot time out while the clock is behind.
        self.clock_ms = self.clock_ms.max(self.machine.now_ms());
        self.entry(commands)?;
        for _ in 0..ROUNDS_MAX {
            // If cluster time was set back, scheduled messages may be due far in the future.
            let last_ms = self.reference.messages.values().map(|message| message.due_at_ms).max().unwrap_or(0);
            self.settle(Clock::Forward(last_ms.saturating_sub(self.clock_ms).max(60_000)))?;
            if self.reference.messages.is_empty() {
                break;
            }
            for queue in QUEUES.map(String::from).into_iter().chain(EXCHANGES.map(holding_queue)) {
                self.take_all(&queue)?;
            }
        }
        prop_assert!(self.reference.messages.is_empty(), "not drained: {:?}", self.reference.messages);
        let queues = QUEUES.map(|queue| DeleteQueue {
            queue: queue.into(),
            if_empty: true,
            if_unused: true,
            ..Default::default()
        });
        let mut commands: Vec<Command> = queues.map(Command::DeleteQueue).into();
        let exchanges =
            EXCHANGES.map(|exchange| DeleteExchange { exchange: exchange.into(), if_unused: false, if_empty: false });
        commands.extend(exchanges.map(Command::DeleteExchange));
        commands.push(Command::DeleteProducer(DeleteProducer { producer_id: DURABLE_PRODUCER.into() }));
        self.entry(commands)?;
        self.settle(Clock::Forward(FORGOTTEN_AFTER_MS))?;
        let left: Vec<_> = self
            .store
            .rows()
            .filter(|(table, ..)| !matches!(table, Table::Meta | Table::Users | Table::WriteGrants))
            .collect();
        prop_assert!(left.is_empty(), "rows left behind: {left:02x?}");
        // A cancelled timer can cause one spurious wakeup, which may be far in the future if cluster time was set back.
        if let Some(wake_ms) = self.machine.next_wake_ms() {
            self.settle(Clock::Forward(wake_ms.saturating_sub(self.clock_ms)))?;
        }
        prop_assert_eq!(self.machine.next_wake_ms(), None, "no timers must remain");
        Ok(())
    }

    /// Receives and acknowledges a queue's ready messages. If the receive request is rejected, recalls the messages
    /// instead. Retained and failed messages are always recalled.
    fn take_all(&mut self, queue: &str) -> Checked {
        let receive = Receive { queue: queue.into(), messages_max: 1000, lease_timeout_ms: 0, bytes_max: 0 };
        let recall = MutateMatching {
            queue: queue.into(),
            revoke: true,
            mutation: Some(Mutation::Recall(Recall {})),
            ..MutateMatching::default()
        };
        if self.machine.queue(queue).is_some_and(|view| view.counts.retained + view.counts.failed > 0) {
            let filter = Filter { retained: true, failed: true, ..Filter::default() };
            self.mutate_matching(MutateMatching { filter, ..recall.clone() })?;
        }
        match self.entry(vec![Command::Receive(receive)])?.as_slice() {
            [Reply::Received { deliveries, .. }] => {
                let leases = deliveries.iter().map(|of| Lease { sequence: of.sequence, token: of.token });
                let ack = Ack { queue: queue.into(), leases: leases.collect() };
                self.entry(vec![Command::Ack(ack)]).map(|_| ())
            }
            _ => self.mutate_matching(recall),
        }
    }

    fn compare_outcomes(&self, expected: &Outcome, actual: &Applied) -> Checked {
        prop_assert_eq!(&without_messages(&actual.replies, self)?, &expected.replies, "replies");
        let mut woken = BTreeSet::new();
        let mut effects = Vec::new();
        let mut fired = Vec::new();
        for effect in &actual.effects {
            match effect {
                Effect::Wake { queue } => prop_assert!(woken.insert(*queue), "queue {queue} was woken twice"),
                Effect::Deliver { consumer, attachment, delivery } => {
                    let delivery = self.without_message(delivery)?;
                    effects.push(Effect::Deliver { consumer: *consumer, attachment: *attachment, delivery });
                }
                Effect::Fired { outcome } => fired.push(*outcome),
                Effect::QueueChanged { .. }
                | Effect::PushChanged { .. }
                | Effect::WorkDeclared
                | Effect::Unroutable { .. } => {}
                Effect::CloseConsumer { .. }
                | Effect::Revoked { .. }
                | Effect::FlowChanged { .. }
                | Effect::Pulled { .. }
                | Effect::UsersChanged
                | Effect::CatalogChanged
                | Effect::DelayIgnored { .. } => effects.push(effect.clone()),
            }
        }
        prop_assert_eq!(&effects, &expected.effects, "effects");
        let required = &expected.wakes_required;
        prop_assert!(woken.is_superset(required), "expected wakeups for queues {required:?}, got {woken:?}");
        let allowed = &expected.wakes_allowed;
        prop_assert!(
            woken.is_subset(allowed),
            "wakeups are allowed only for queues {allowed:?}, got {woken:?} at {}",
            self.reference.now_ms
        );
        prop_assert_eq!(&fired, &expected.fired, "outcomes of firings");
        let released_due_ms: Vec<u64> = actual.released.iter().map(|released| released.due_ms).collect();
        prop_assert_eq!(&released_due_ms, &expected.released_due_ms, "released due times");
        Ok(())
    }

    /// Checks the message record in a delivery against the model, then returns the delivery with the record removed.
    fn without_message(&self, delivery: &dwell_machine::Delivery) -> Result<dwell_machine::Delivery, TestCaseError> {
        if let (Some(carried), Some(message)) = (&delivery.message, self.reference.messages.get(&delivery.sequence)) {
            let carried = plain(MessageRecord::clone(carried));
            prop_assert_eq!(&carried, &message.record, "message {} in its delivery", delivery.sequence);
        }
        let by_handle = dwell_machine::read_message(&self.store, delivery.queue, delivery.sequence).map_err(fault)?;
        prop_assert_eq!(dwell_machine::read_delivered(&self.store, [delivery]).map_err(fault)?, [by_handle]);
        Ok(dwell_machine::Delivery { message: None, bytes: 0, key_due_ms: 0, ..delivery.clone() })
    }
}

/// Runs a bulk operation to completion and sums the counts from all batches. Sets `examined` to 0, because the
/// reference model does not compute that count. A rescan is harmless, so it is reported only if `expected` needs one.
fn summed(
    expected: &Reply,
    mut step: impl FnMut(Bytes) -> Result<Reply, TestCaseError>,
) -> Result<Reply, TestCaseError> {
    let needs_rescan = matches!(expected, Reply::MutatedMatching { rescan: Some(_), .. });
    let mut cursor = Bytes::new();
    let mut sums = Box::<BulkCounts>::default();
    for _ in 0..TICKS_MAX {
        let reply = step(cursor)?;
        let Reply::MutatedMatching { counts, next, rescan } = reply else { return Ok(reply) };
        prop_assert!(counts.mutated + counts.skipped.total() <= counts.examined, "more matched than were examined");
        add(&mut sums, *counts);
        let Some(next) = next else {
            return Ok(Reply::MutatedMatching { counts: sums, next: None, rescan: rescan.filter(|_| needs_rescan) });
        };
        cursor = next;
    }
    Err(TestCaseError::fail(format!("the bulk operation did not finish in {TICKS_MAX} steps")))
}

fn add(sums: &mut BulkCounts, counts: BulkCounts) {
    sums.mutated += counts.mutated;
    sums.revoked += counts.revoked;
    sums.retries_cancelled += counts.retries_cancelled;
    sums.failed_removed += counts.failed_removed;
    sums.unchanged += counts.unchanged;
    sums.skipped.leased += counts.skipped.leased;
    sums.skipped.held += counts.skipped.held;
    sums.skipped.failed += counts.skipped.failed;
    sums.skipped.expired += counts.skipped.expired;
    sums.skipped.queue_missing += counts.skipped.queue_missing;
    sums.skipped.queue_full += counts.skipped.queue_full;
    sums.skipped.superseded += counts.skipped.superseded;
    sums.holding_queues.extend(counts.holding_queues);
}

/// Checks that a dry run predicts the real result. It cannot know that its own messages supersede each other or make
/// room, but it must not overlook a full queue.
fn check_prediction(predicted: &Reply, real: &Reply) -> Checked {
    let split = |reply: &Reply| {
        let mut reply = reply.clone();
        let Reply::MutatedMatching { counts, .. } = &mut reply else { return (reply, 0) };
        let queue_full = std::mem::take(&mut counts.skipped.queue_full);
        counts.mutated += queue_full + std::mem::take(&mut counts.skipped.superseded);
        (reply, queue_full)
    };
    let (predicted, predicted_full) = split(predicted);
    let (real, real_full) = split(real);
    prop_assert_eq!(predicted, real, "dry run");
    prop_assert!(predicted_full > 0 || real_full == 0, "the dry run overlooked a full queue");
    Ok(())
}

/// Checks the delivered messages against the reference model, and returns the replies with the messages stripped.
fn without_messages(replies: &[Reply], pair: &Pair) -> Result<Vec<Reply>, TestCaseError> {
    let strip = |reply: &Reply| match reply {
        Reply::Received { queue, deliveries } => {
            let deliveries = deliveries.iter().map(|delivery| pair.without_message(delivery)).collect::<Result<_, _>>();
            Ok(Reply::Received { queue: *queue, deliveries: deliveries? })
        }
        reply => Ok(reply.clone()),
    };
    replies.iter().map(strip).collect()
}

/// Clears a record's shared body ID, because the reference model stores a separate body for each message.
pub fn plain(record: MessageRecord) -> MessageRecord {
    let version = if record.content.message_id.is_empty() { 0 } else { record.version };
    MessageRecord { shared_body: 0, version, ..record }
}

/// Removes wakeup effects that are already in `known`, because several batches of one operation may wake the same
/// queue.
fn unknown(effects: Vec<Effect>, known: &[Effect]) -> Vec<Effect> {
    let is_known = |effect: &Effect| matches!(effect, Effect::Wake { .. }) && known.contains(effect);
    effects.into_iter().filter(|effect| !is_known(effect)).collect()
}

fn open(store: &MemoryStore) -> Result<Machine, TestCaseError> {
    Machine::open(store).map_err(fault)
}

pub fn fault(error: StoreError) -> TestCaseError {
    TestCaseError::fail(error.to_string())
}
