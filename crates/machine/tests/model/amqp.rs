//! Runs random workloads on AMQP queues and checks invariants. The reference model does not implement RabbitMQ's
//! semantics, because `make amqp-diff` compares them with RabbitMQ itself.

use dwell_machine::{
    AmqpOverflow, AmqpSettings, Command, Counts, DeleteExchange, DeleteQueue, DeleteSchedule, Machine, MemoryStore,
    Overflow, PublishMessage, QueueSettings, QueueView, Release, SetClusterTime, Table, Transact,
};
use dwell_test_support::machine::run_all_queries;
use proptest::prelude::*;

use crate::compare::{Checked, FORGOTTEN_AFTER_MS, TICKS_MAX, fault};
use crate::config;
use crate::store::StrictStore;
use crate::workload::{self, Client, EXCHANGES, QUEUES, SCHEDULES, START_MS, Step};

/// The TTL that accompanies `zero_ttl`.
const ZERO_TTL_MS: u64 = 100;

fn queue_options() -> impl Strategy<Value = AmqpSettings> {
    (0_i32..3, any::<bool>(), prop::bool::weighted(0.15), prop::bool::weighted(0.15), 0_i32..4).prop_map(
        |(queue_type, ignores_priority, zero_ttl, zero_length, overflow)| AmqpSettings {
            unlimited_deliveries: false,
            queue_type,
            ignores_priority,
            zero_ttl,
            zero_length,
            overflow,
        },
    )
}

/// Converts a generated command to its AMQP form. `options` has one element for each of [`QUEUES`].
fn convert(mut command: Command, options: &[AmqpSettings]) -> Command {
    match &mut command {
        Command::DeclareQueue(declare) => {
            let index = QUEUES.iter().position(|queue| *queue == declare.queue).unwrap_or(0);
            convert_settings(&mut declare.settings, options[index]);
        }
        // `check_queue` needs to know whether a queue had a dead-letter target when its messages died.
        Command::UpdateQueue(update) => update.fields.retain(|field| field != "dead_letter"),
        Command::DeclareExchange(declare) => declare.routes_when_due |= declare.exchange == EXCHANGES[1],
        Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
            publish.messages.iter_mut().for_each(convert_message);
        }
        _ => {}
    }
    command
}

fn convert_settings(settings: &mut QueueSettings, amqp: AmqpSettings) {
    // AMQP limits count only ready messages. Updates in the workload still produce the other combinations.
    (settings.amqp, settings.limits_ready, settings.bytes_max) = (Some(amqp), true, 0);
    settings.set_overflow(match amqp.overflow() {
        AmqpOverflow::Unspecified | AmqpOverflow::DropHead => Overflow::DropHead,
        AmqpOverflow::RejectPublish | AmqpOverflow::RejectPublishDlx => Overflow::Reject,
    });
    if amqp.zero_ttl {
        settings.message_ttl_ms = ZERO_TTL_MS;
    }
    if amqp.zero_length {
        settings.messages_max = 1;
    }
}

/// Marks a message as published over AMQP. Odd delays become `x-delay` headers, and short TTLs become a TTL of 0.
fn convert_message(message: &mut PublishMessage) {
    (message.content.properties, message.independent) = (vec![0, 0], true);
    if !message.delay_ms.is_multiple_of(2) {
        message.content.headers.insert("x-delay".into(), message.delay_ms.to_string());
        (message.from_x_delay, message.deliver_at_ms) = (true, 0);
    }
    if (1..20).contains(&message.ttl_ms) {
        (message.zero_ttl, message.ttl_ms) = (true, ZERO_TTL_MS);
    }
}

/// A state machine, and the store of a follower that restarts before every log entry.
struct Replicas {
    machine: Machine,
    store: MemoryStore,
    follower: MemoryStore,
    client: Client,
    clock_ms: u64,
}

impl Replicas {
    fn step(&mut self, step: &Step, options: &[AmqpSettings]) -> Checked {
        match step {
            Step::Entry { clock, ops } => {
                self.clock_ms = clock.after(self.clock_ms);
                let commands = ops.iter().map(|op| convert(self.client.command(op, self.clock_ms), options)).collect();
                self.entry(commands)
            }
            Step::Restart => Ok(()),
            Step::Settle { clock } => self.settle(clock.after(self.clock_ms)),
            Step::SetTime { clock, .. } => {
                self.clock_ms = clock.after(self.clock_ms);
                let (expected_now_ms, expected_epoch) = (self.machine.now_ms(), self.machine.time_changes());
                let set = SetClusterTime { at_ms: self.clock_ms, expected_now_ms, expected_epoch };
                self.entry(vec![Command::SetClusterTime(set)])
            }
        }
    }

    fn entry(&mut self, commands: Vec<Command>) -> Checked {
        let led = self.machine.apply(&mut StrictStore(&mut self.store), self.clock_ms, commands.clone());
        let led = led.map_err(fault)?;
        self.client.observe(&commands, &led);
        let mut restarted = Machine::open(&self.follower).map_err(fault)?;
        let followed = restarted.apply(&mut self.follower, self.clock_ms, commands).map_err(fault)?;
        prop_assert_eq!((followed.replies, followed.effects), (led.replies, led.effects));
        prop_assert!(self.follower.rows().eq(self.store.rows()), "the replicas have diverged");
        Ok(())
    }

    /// Applies ticks until no work is due, and then checks the invariants.
    fn settle(&mut self, at_ms: u64) -> Checked {
        self.clock_ms = at_ms;
        for _ in 0..TICKS_MAX {
            self.entry(vec![Command::Release(Release {})])?;
            // Deferred dead letters are due after one millisecond.
            self.clock_ms = self.machine.now_ms() + 1;
            if self.machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > self.clock_ms) {
                run_all_queries(&self.machine, &self.store).map_err(fault)?;
                return self.machine.queues("", None, 100).iter().try_for_each(|queue| self.check_queue(queue));
            }
        }
        Err(TestCaseError::fail(format!("work is still due after {TICKS_MAX} ticks")))
    }

    fn check_queue(&self, queue: &QueueView) -> Checked {
        let QueueView { id, settings, totals, .. } = queue;
        let Counts { scheduled, ready, leased, retained, bytes } = queue.counts;
        let (stored, prefix) = (scheduled + ready + leased + retained, id.to_be_bytes());
        let rows =
            |table: Table| self.store.rows().filter(|row| row.0 == table && row.1.starts_with(&prefix)).count() as u64;
        let tables = [Table::Messages, Table::Due, Table::Leases, Table::Retained];
        prop_assert_eq!(tables.map(rows), [stored, scheduled, leased, retained], "rows of {:?}", queue);
        prop_assert_eq!(rows(Table::Ready) + rows(Table::Waiting), ready, "ready rows of {:?}", queue);
        prop_assert_eq!(bytes == 0, stored == 0, "size of {:?}", queue);

        let died = match settings.dead_letter {
            Some(_) => totals.dead_lettered + totals.dead_letters_lost,
            None => totals.expired + totals.rejected + totals.exhausted + totals.overflowed,
        };
        let removed = totals.acknowledged + totals.recalled + totals.redriven + totals.routed + totals.unroutable;
        prop_assert_eq!(totals.published, stored + died + removed, "messages lost or duplicated in {:?}", queue);

        // Messages that are blocked by their ordering group cannot be trimmed.
        if settings.overflow() != Overflow::Reject && settings.messages_max > 0 && rows(Table::Ready) > 0 {
            let limit = if settings.amqp.is_some_and(|amqp| amqp.zero_length) { 0 } else { settings.messages_max };
            prop_assert!(ready <= limit, "length limit exceeded in {:?}", queue);
        }
        Ok(())
    }

    /// Deletes all resources with the messages still in them, and checks that no rows are leaked.
    fn delete_all(&mut self) -> Checked {
        let schedules = SCHEDULES.map(|schedule| DeleteSchedule { schedule: schedule.into() });
        let exchanges = EXCHANGES.map(|exchange| DeleteExchange { exchange: exchange.into(), if_unused: false });
        let mut commands = Vec::from(schedules.map(Command::DeleteSchedule));
        commands.extend(exchanges.map(Command::DeleteExchange));
        for queue in self.machine.queues("", None, 100) {
            commands.push(Command::DeleteQueue(DeleteQueue { queue: queue.name, ..DeleteQueue::default() }));
        }
        self.entry(commands)?;
        self.settle(self.clock_ms)?;
        self.settle(self.clock_ms + FORGOTTEN_AFTER_MS)?;
        let permanent = [Table::Meta, Table::Users, Table::WriteGrants];
        let left: Vec<_> = self.store.rows().filter(|row| !permanent.contains(&row.0)).collect();
        prop_assert!(left.is_empty(), "rows left behind: {:02x?}", left);
        Ok(())
    }
}

fn run(steps: &[Step], options: &[AmqpSettings]) -> Checked {
    let (store, follower) = (MemoryStore::default(), MemoryStore::default());
    let machine = Machine::open(&store).map_err(fault)?;
    let mut replicas = Replicas { machine, store, follower, client: Client::default(), clock_ms: START_MS };
    replicas.entry(vec![Command::adopt_current_format()])?;
    for step in steps {
        replicas.step(step, options)?;
    }
    replicas.settle(replicas.clock_ms)?;
    replicas.delete_all()
}

proptest! {
    #![proptest_config(config(1))]

    #[test]
    fn amqp_queues_account_for_every_message(
        steps in workload::steps(),
        options in prop::collection::vec(queue_options(), QUEUES.len()),
    ) {
        run(&steps, &options)?;
    }
}
