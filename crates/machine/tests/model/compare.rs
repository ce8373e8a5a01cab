//! Leads a machine and the reference through the same work and compares them after every entry.

use std::collections::BTreeSet;

use bytes::Bytes;
use dwell_machine::{
    Ack, Applied, Command, DeleteExchange, DeleteQueue, DeleteSchedule, DetachAll, Effect, Lease, Machine, MemoryStore,
    MessageRecord, QueueSettings, Recall, Receive, RedriveMatching, Release, Reply, ReviseMatching, Revision,
    SetMachineTime, Stayed, StoreError, Table, UpdateQueue,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::reference::{Outcome, Reference};
use crate::store::StrictStore;
use crate::workload::{Client, Clock, EXCHANGES, QUEUES, SCHEDULES, START_MS, Step};

pub type Checked = Result<(), TestCaseError>;

/// Release pulses after which a machine with so little to do must have come to rest.
const PULSES_MAX: usize = 100;
/// Rounds of receiving after which everything must be consumed: of an ordering group each gives out one message.
const ROUNDS_MAX: usize = 1000;
/// Longer than anything is remembered that was not declared.
const FORGOTTEN_AFTER_MS: u64 = 8 * 24 * 60 * 60 * 1000;

/// A machine beside its reference.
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
        let (reference, client) = (Reference::default(), Client::default());
        Ok(Self { machine, store, reference, client, clock_ms: START_MS })
    }

    /// Takes one generated step.
    pub fn step(&mut self, step: &Step) -> Checked {
        match step {
            Step::Entry { clock, ops } => {
                self.clock_ms = clock.after(self.clock_ms);
                let mut entry = Vec::new();
                for op in ops {
                    match self.client.command(op, self.clock_ms) {
                        Command::ReviseMatching(revise) => {
                            self.entry(std::mem::take(&mut entry))?;
                            self.revise_matching(revise)?;
                        }
                        Command::RedriveMatching(redrive) => {
                            self.entry(std::mem::take(&mut entry))?;
                            self.redrive_matching(redrive)?;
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
                let (expected_now_ms, expected_settings) = (self.machine.now_ms(), self.machine.time_settings());
                let expected_settings = expected_settings + u64::from(*is_stale);
                let set = SetMachineTime { at_ms: self.clock_ms, expected_now_ms, expected_settings };
                if let [Reply::Refused(_)] = self.entry(vec![Command::SetMachineTime(set)])?.as_slice() {
                    self.clock_ms = before_ms;
                }
                Ok(())
            }
        }
    }

    /// Applies one entry to both, compares, and hands out the replies.
    pub fn entry(&mut self, commands: Vec<Command>) -> Result<Vec<Reply>, TestCaseError> {
        let expected = self.reference.apply(self.clock_ms, &commands);
        let actual = self.apply(commands)?;
        self.compare_outcomes(&expected, &actual)?;
        self.compare_views()?;
        Ok(actual.replies)
    }

    fn apply(&mut self, commands: Vec<Command>) -> Result<Applied, TestCaseError> {
        let applied = self.machine.apply(&mut StrictStore(&mut self.store), self.clock_ms, commands.clone());
        let applied = applied.map_err(fault)?;
        self.client.observe(&commands, &applied);
        Ok(applied)
    }

    /// Revises by filter, step by step, each an entry; and the reference in one.
    pub fn revise_matching(&mut self, mut revise: ReviseMatching) -> Checked {
        if let Some(Revision::ExpireNow(_)) = revise.revision
            && self.has_waiting(&revise.queue)
        {
            // In which order the groups' waiting messages come is not said, and dead letters would show it.
            revise.revision = Some(Revision::Recall(Recall {}));
        }
        let step = |cursor| ReviseMatching { cursor, ..revise.clone() };
        self.in_steps(
            |cursor| Command::ReviseMatching(step(cursor)),
            |pair, cursor| pair.machine.count_matching(&pair.store, &step(cursor), pair.reference.now_ms),
        )
    }

    /// Redrives in the same way; but nothing of a queue where the order would show in which the groups' waiting messages come.
    fn redrive_matching(&mut self, redrive: RedriveMatching) -> Checked {
        if self.has_waiting(&redrive.queue) {
            return Ok(());
        }
        let step = |cursor| RedriveMatching { cursor, ..redrive.clone() };
        self.in_steps(
            |cursor| Command::RedriveMatching(step(cursor)),
            |pair, cursor| pair.machine.count_redrive(&pair.store, &step(cursor), pair.reference.now_ms),
        )
    }

    /// True if messages of the queue wait for others of their groups.
    fn has_waiting(&self, queue: &str) -> bool {
        let queue = self.reference.find(queue);
        queue.is_ok_and(|queue| (self.reference.eligible(queue).len() as u64) < self.reference.counts(queue).ready)
    }

    fn in_steps(
        &mut self,
        command: impl Fn(Bytes) -> Command,
        count: impl Fn(&Pair, Bytes) -> Result<Reply, StoreError>,
    ) -> Checked {
        let expected = self.reference.apply(self.clock_ms, &[command(Bytes::new())]);
        // A dry run, before the work itself, counts what that will do, if there is room for it.
        let counted = summed(|cursor| count(self, cursor).map_err(fault))?;
        prop_assert_eq!(
            &[counted][..],
            &expected.replies.iter().map(if_there_is_room).collect::<Vec<_>>()[..],
            "dry run"
        );
        let mut actual = Applied::default();
        let reply = summed(|cursor| {
            let mut applied = self.apply(vec![command(cursor)])?;
            actual.effects.extend(unknown(applied.effects, &actual.effects));
            Ok(applied.replies.remove(0))
        })?;
        actual.replies = vec![reply];
        self.compare_outcomes(&expected, &actual)?;
        self.compare_views()
    }

    /// Lets time pass, sends the machine pulses for as long as it wants them, and the reference one.
    pub fn settle(&mut self, clock: Clock) -> Checked {
        self.clock_ms = clock.after(self.clock_ms);
        let expected = self.reference.apply(self.clock_ms, &[]);
        let mut actual = self.apply(Vec::new())?;
        self.compare_outcomes(&expected, &actual)?;
        let mut expected = self.reference.apply(self.clock_ms, &[Command::Release(Release {})]);
        expected.replies.clear();
        for _ in 0..PULSES_MAX {
            if self.machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > self.machine.now_ms()) {
                self.compare_outcomes(&expected, &actual)?;
                self.compare_views()?;
                return self.compare_rows();
            }
            let applied = self.apply(vec![Command::Release(Release {})])?;
            actual.effects.extend(unknown(applied.effects, &actual.effects));
            actual.released.extend(applied.released);
        }
        Err(TestCaseError::fail(format!("still wants pulses after {PULSES_MAX} of them")))
    }

    /// Consumes all that is left, deletes all that was declared, and looks for rows left behind.
    pub fn drain(&mut self) -> Checked {
        // Nobody but the receive calls below is to take anything, nothing is to come, and nothing to come back.
        let fields = ["paused", "dead_letter", "backoff", "default_delay_ms"];
        let calm = |queue: &str| UpdateQueue {
            queue: queue.into(),
            settings: QueueSettings::default(),
            fields: fields.map(str::to_owned).into(),
        };
        let mut commands = vec![Command::DetachAll(DetachAll {})];
        let schedules = SCHEDULES.map(|schedule| DeleteSchedule { schedule: schedule.into() });
        commands.extend(schedules.map(Command::DeleteSchedule));
        commands.extend(QUEUES.map(calm).map(Command::UpdateQueue));
        // A clock that is behind would let no session end.
        self.clock_ms = self.clock_ms.max(self.machine.now_ms());
        self.entry(commands)?;
        for _ in 0..ROUNDS_MAX {
            // Where machine time was set back, what is scheduled may be far away.
            let last_ms = self.reference.messages.values().map(|message| message.ready_at_ms).max().unwrap_or(0);
            self.settle(Clock::Forward(last_ms.saturating_sub(self.clock_ms).max(60_000)))?;
            if self.reference.messages.is_empty() {
                break;
            }
            for queue in QUEUES {
                self.take_all(queue)?;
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
        let exchanges = EXCHANGES.map(|exchange| DeleteExchange { exchange: exchange.into(), if_unused: false });
        commands.extend(exchanges.map(Command::DeleteExchange));
        self.entry(commands)?;
        self.settle(Clock::Forward(FORGOTTEN_AFTER_MS))?;
        let left: Vec<_> =
            self.store.rows().filter(|(table, ..)| !matches!(table, Table::Meta | Table::Users)).collect();
        prop_assert!(left.is_empty(), "rows left behind: {left:02x?}");
        // The machine wakes once for a timer that was cancelled. That may be far away, where machine time was set back.
        if let Some(wake_ms) = self.machine.next_wake_ms() {
            self.settle(Clock::Forward(wake_ms.saturating_sub(self.clock_ms)))?;
        }
        prop_assert_eq!(self.machine.next_wake_ms(), None, "nothing is pending any more");
        Ok(())
    }

    /// Takes what is ready in a queue, or recalls it where only consumers may take it.
    fn take_all(&mut self, queue: &str) -> Checked {
        let receive = Receive { queue: queue.into(), messages_max: 1000, lease_timeout_ms: 0, bytes_max: 0 };
        let recall = ReviseMatching {
            queue: queue.into(),
            revoke: true,
            revision: Some(Revision::Recall(Recall {})),
            ..ReviseMatching::default()
        };
        match self.entry(vec![Command::Receive(receive)])?.as_slice() {
            [Reply::Received { deliveries, .. }] => {
                let leases = deliveries.iter().map(|of| Lease { sequence: of.sequence, token: of.token });
                let ack = Ack { queue: queue.into(), leases: leases.collect() };
                self.entry(vec![Command::Ack(ack)]).map(|_| ())
            }
            _ => self.revise_matching(recall),
        }
    }

    fn compare_outcomes(&self, expected: &Outcome, actual: &Applied) -> Checked {
        prop_assert_eq!(&without_messages(&actual.replies, self)?, &expected.replies, "replies");
        let mut woken = BTreeSet::new();
        let (mut effects, mut fired) = (Vec::new(), Vec::new());
        for effect in &actual.effects {
            match effect {
                Effect::Wake { queue } => prop_assert!(woken.insert(*queue), "queue {queue} was woken twice"),
                Effect::Deliver { consumer, attachment, delivery } => {
                    let delivery = self.without_message(delivery)?;
                    effects.push(Effect::Deliver { consumer: *consumer, attachment: *attachment, delivery });
                }
                Effect::Fired { outcome } => fired.push(*outcome),
                Effect::QueueChanged { .. } => {}
                Effect::CloseConsumer { .. } | Effect::UsersChanged | Effect::CatalogChanged => {
                    effects.push(effect.clone())
                }
            }
        }
        prop_assert_eq!(&effects, &expected.effects, "effects");
        let required = &expected.wakes_required;
        prop_assert!(woken.is_superset(required), "queues {required:?} wait and only {woken:?} were woken");
        let allowed = &expected.wakes_allowed;
        prop_assert!(
            woken.is_subset(allowed),
            "only in queues {allowed:?} something waits and {woken:?} were woken at {}",
            self.reference.now_ms
        );
        prop_assert_eq!(&fired, &expected.fired, "outcomes of firings");
        let released_due_ms: Vec<u64> = actual.released.iter().map(|released| released.due_ms).collect();
        prop_assert_eq!(&released_due_ms, &expected.released_due_ms, "released due times");
        Ok(())
    }

    /// Checks the message that a delivery carries, and takes it off.
    fn without_message(&self, delivery: &dwell_machine::Delivery) -> Result<dwell_machine::Delivery, TestCaseError> {
        if let (Some(carried), Some(message)) = (&delivery.message, self.reference.messages.get(&delivery.sequence)) {
            let carried = plain(MessageRecord::clone(carried));
            prop_assert_eq!(&carried, &message.record, "message {} in its delivery", delivery.sequence);
        }
        Ok(dwell_machine::Delivery { message: None, bytes: 0, ..delivery.clone() })
    }
}

/// What the steps of a run have done together: how many messages were looked at is the machine's affair.
fn summed(mut step: impl FnMut(Bytes) -> Result<Reply, TestCaseError>) -> Result<Reply, TestCaseError> {
    let (mut cursor, mut sums, mut all_stayed) = (Bytes::new(), (0, 0, 0), Stayed::default());
    for _ in 0..PULSES_MAX {
        let reply = step(cursor)?;
        let Reply::RevisedMatching { examined, revised, leased, unchanged, stayed, next } = reply else {
            return Ok(reply);
        };
        prop_assert!(revised + leased <= examined, "more matched than were looked at");
        sums = (sums.0 + revised, sums.1 + leased, sums.2 + unchanged);
        all_stayed.without_origin += stayed.without_origin;
        all_stayed.queue_missing += stayed.queue_missing;
        all_stayed.queue_full += stayed.queue_full;
        let Some(next) = next else {
            let (revised, leased, unchanged) = sums;
            let stayed = all_stayed;
            return Ok(Reply::RevisedMatching { examined: 0, revised, leased, unchanged, stayed, next: None });
        };
        cursor = next;
    }
    Err(TestCaseError::fail(format!("a run does not end after {PULSES_MAX} steps")))
}

/// The reply if no queue were full.
fn if_there_is_room(reply: &Reply) -> Reply {
    let Reply::RevisedMatching { examined, revised, leased, unchanged, stayed, next } = reply.clone() else {
        return reply.clone();
    };
    let (revised, stayed) = (revised + stayed.queue_full, Stayed { queue_full: 0, ..stayed });
    Reply::RevisedMatching { examined, revised, leased, unchanged, stayed, next }
}

/// Replies without the messages.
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

/// A record without the number that its body is kept under: that is the machine's own affair.
pub fn plain(record: MessageRecord) -> MessageRecord {
    MessageRecord { shared_body: 0, ..record }
}

/// Without the wakes that are known: of one thing done in steps, each may wake a queue again.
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
