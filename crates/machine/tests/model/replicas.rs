//! Runs a workload without the reference model, and checks that replicas agree and that no rows are leaked.

use dwell_machine::{
    Command, Counts, DeleteExchange, DeleteProducer, DeleteQueue, DeleteSchedule, Machine, MemoryStore, QueueView,
    Release, SetClusterTime, Table,
};
use dwell_test_support::machine::run_all_queries;
use proptest::prelude::*;

use crate::model::compare::{Checked, FORGOTTEN_AFTER_MS, TICKS_MAX, fault};
use crate::model::store::StrictStore;
use crate::model::workload::{Client, DURABLE_PRODUCER, EXCHANGES, SCHEDULES, START_MS, Step};

/// The additional checks of one test.
pub trait Invariants {
    /// Adapts a generated command before it is applied.
    fn convert(&self, command: Command) -> Command {
        command
    }

    /// Checks a queue when no work is due.
    fn check_queue(&self, queue: &QueueView) -> Checked;
}

/// A state machine, and the store of a follower that restarts before every log entry.
struct Replicas<I> {
    invariants: I,
    machine: Machine,
    store: MemoryStore,
    follower: MemoryStore,
    client: Client,
    clock_ms: u64,
}

impl<I: Invariants> Replicas<I> {
    fn step(&mut self, step: &Step) -> Checked {
        match step {
            Step::Entry { clock, ops } => {
                self.clock_ms = clock.after(self.clock_ms);
                let commands =
                    ops.iter().map(|op| self.invariants.convert(self.client.command(op, self.clock_ms))).collect();
                self.entry(commands)
            }
            Step::Restart => Ok(()),
            Step::Settle { clock } => self.settle(clock.after(self.clock_ms)),
            Step::SetTime { clock, .. } => {
                self.clock_ms = clock.after(self.clock_ms);
                let expected_now_ms = self.machine.now_ms();
                let expected_epoch = self.machine.time_changes();
                let set = SetClusterTime { at_ms: self.clock_ms, expected_now_ms, expected_epoch };
                self.entry(vec![Command::SetClusterTime(set)])
            }
        }
    }

    fn entry(&mut self, commands: Vec<Command>) -> Checked {
        let led = self.machine.apply(&mut StrictStore::new(&mut self.store), self.clock_ms, commands.clone());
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
            self.entry(vec![Command::Release(Release::default())])?;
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
        let Counts { scheduled, ready, leased, retained, failed, bytes } = queue.counts;
        let stored = scheduled + ready + leased + retained + failed;
        let prefix = queue.id.to_be_bytes();
        let rows =
            |table: Table| self.store.rows().filter(|row| row.0 == table && row.1.starts_with(&prefix)).count() as u64;
        prop_assert_eq!([Table::Retained, Table::Failed].map(rows), [retained, failed], "parked rows of {:?}", queue);
        prop_assert!((leased.min(1)..=leased).contains(&rows(Table::Leases)), "runs of {:?}", queue);
        if rows(Table::Garbage) == 0 {
            let indexed: u64 = [Table::Due, Table::Overdue, Table::Ready, Table::Waiting].map(rows).iter().sum();
            prop_assert_eq!([rows(Table::Messages), indexed], [stored, scheduled + ready], "rows of {:?}", queue);
        }
        prop_assert_eq!(bytes == 0, stored == 0, "size of {:?}", queue);
        self.invariants.check_queue(queue)
    }

    /// Deletes all resources with the messages still in them, and checks that no rows are leaked.
    fn delete_all(&mut self) -> Checked {
        let schedules = SCHEDULES.map(|schedule| DeleteSchedule { schedule: schedule.into() });
        let exchanges =
            EXCHANGES.map(|exchange| DeleteExchange { exchange: exchange.into(), if_unused: false, if_empty: false });
        let mut commands = Vec::from(schedules.map(Command::DeleteSchedule));
        commands.extend(exchanges.map(Command::DeleteExchange));
        commands.push(Command::DeleteProducer(DeleteProducer { producer_id: DURABLE_PRODUCER.into() }));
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

/// Applies a workload, and then deletes everything that it created.
pub fn run(steps: &[Step], invariants: impl Invariants) -> Checked {
    let store = MemoryStore::default();
    let follower = MemoryStore::default();
    let machine = Machine::open(&store).map_err(fault)?;
    let mut replicas = Replicas { invariants, machine, store, follower, client: Client::default(), clock_ms: START_MS };
    for step in steps {
        replicas.step(step)?;
    }
    replicas.settle(replicas.clock_ms)?;
    replicas.delete_all()
}
