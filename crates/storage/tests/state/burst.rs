//! Counts the writes and log entries for messages that are all due within one second. Nothing is timed.

use std::collections::VecDeque;

use dwell_machine::*;
use tempfile::TempDir;

use crate::counting_store::CountingStore;
use crate::support::{open, ship};

const CONSUMERS: u64 = 4;
const CREDIT: u32 = 1000;
const ACK_BATCH: usize = 500;
const ALL_DUE_MS: u64 = 2000;

struct Replica {
    machine: Machine,
    store: CountingStore,
    _directory: TempDir,
}

impl Replica {
    fn new() -> Replica {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path());
        Replica {
            machine: Machine::open(&store).unwrap(),
            store: CountingStore { store, writes: 0 },
            _directory: directory,
        }
    }

    /// Returns a replica with waiting consumers, and with messages of three priorities that become due in random order.
    /// They wait in a delayed exchange, unless `exchange` is empty.
    fn with_burst(exchange: &str, messages: u64, distinct_ids: u64) -> Replica {
        let mut replica = Replica::new();
        replica.apply(1, Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..Default::default() }));
        if !exchange.is_empty() {
            let delayed = DeclareExchange { exchange: exchange.into(), routes_when_due: true, ..Default::default() };
            let binding = Binding {
                exchange: exchange.into(),
                destination: "q".into(),
                routing_key: "q".into(),
                ..Default::default()
            };
            replica.apply(1, Command::DeclareExchange(delayed));
            replica.apply(1, Command::Bind(binding));
        }
        let message = |number: u64| {
            let message_id = number.checked_rem(distinct_ids).map(|id| id.to_string()).unwrap_or_default();
            let content = Content { body: vec![0; 100].into(), message_id, ..Default::default() };
            let due_at_ms = ALL_DUE_MS - number * 7919 % 1000;
            let priority = (number % 3) as u32;
            PublishMessage {
                exchange: exchange.into(),
                routing_key: "q".into(),
                content,
                due_at_ms,
                priority,
                ..Default::default()
            }
        };
        for first in (0..messages).step_by(1000) {
            replica.apply(
                1,
                Command::Publish(Publish { messages: (first..first + 1000).map(message).collect(), producer: None }),
            );
        }
        for attachment in 1..=CONSUMERS {
            let queue = "q".into();
            let consumer_id = attachment.to_string();
            replica.apply(
                1,
                Command::Attach(Attach { queue, consumer_id, attachment, credit: CREDIT, ..Default::default() }),
            );
        }
        replica.store.store.flush().unwrap();
        replica.store.writes = 0;
        replica
    }

    fn apply(&mut self, at_ms: u64, command: Command) -> Applied {
        self.store.apply(&mut self.machine, at_ms, command)
    }

    /// Lets the timer and the consumers take turns until every message is acknowledged. Returns the number of ticks.
    fn deliver_all(&mut self) -> u64 {
        let mut ticks = 0;
        let mut unacked = vec![VecDeque::new(); CONSUMERS as usize];
        for turn in (0..=unacked.len()).cycle() {
            let command = match unacked.get_mut(turn) {
                Some(leases) if !leases.is_empty() => Command::Ack(Ack {
                    queue: "q".into(),
                    leases: leases.drain(..leases.len().min(ACK_BATCH)).collect(),
                }),
                None if self.machine.next_wake_ms().is_some_and(|at_ms| at_ms <= ALL_DUE_MS) => {
                    ticks += 1;
                    Command::Release(Release { limit: limits::RELEASE_STEP_MIN })
                }
                None if self.machine.queue("q").unwrap().counts.leased == 0 => break,
                _ => continue,
            };
            for effect in self.apply(ALL_DUE_MS, command).effects {
                if let Effect::Deliver { attachment, delivery: Delivery { sequence, token, .. }, .. } = effect {
                    unacked[attachment as usize - 1].push_back(Lease { sequence, token });
                }
            }
        }
        assert_eq!(self.machine.queue("q").unwrap().counts, Counts::default());
        ticks
    }

    fn tick(&mut self) {
        self.apply(self.machine.next_wake_ms().unwrap(), Command::Release(Release::default()));
    }

    fn rows(&self, table: Table) -> Vec<(RowKey, Value)> {
        self.store.scan(table, &[], &[0xff], usize::MAX).unwrap()
    }
}

/// Checks for at most 0.05 writes per message, and at most 100 ticks per 500,000 messages.
fn check_counts(messages: u64, distinct_ids: u64) {
    let mut replica = Replica::with_burst("", messages, distinct_ids);
    let ticks = replica.deliver_all();
    let writes = replica.store.writes;
    println!("{messages} messages took {ticks} ticks and {writes} writes");
    assert!(ticks <= messages / 5000 && writes <= messages / 20);
}

/// Checks for at most 120 ticks per 200,000 messages while a client publishes. Returns the number of writes.
fn check_routed_counts(messages: u64, distinct_ids: u64) -> u64 {
    let mut replica = Replica::with_burst("later", messages, distinct_ids);
    let ticks = replica.deliver_all();
    let writes = replica.store.writes;
    println!("{messages} routed messages took {ticks} ticks and {writes} writes");
    assert_eq!(replica.machine.queue("q").unwrap().totals.acknowledged, messages);
    assert!(ticks <= messages * 120 / 200_000);
    writes
}

#[test]
fn a_burst_through_a_delayed_exchange_takes_few_ticks_and_writes_only_the_copies() {
    let messages = 20_000;
    let writes = check_routed_counts(messages, 0);
    assert!(writes <= 2 * messages + messages / 20);
}

#[test]
fn a_burst_takes_few_ticks_and_writes_no_row_per_message() {
    check_counts(30_000, 0);
}

#[test]
fn messages_that_share_ids_write_no_row_per_message() {
    check_counts(30_000, 600);
}

#[test]
fn a_replica_that_installs_a_snapshot_during_a_sweep_finishes_it() {
    check_snapshot_during_sweep("");
}

#[test]
fn a_replica_that_installs_a_snapshot_during_the_sweep_of_a_holding_queue_finishes_it() {
    check_snapshot_during_sweep("later");
}

fn check_snapshot_during_sweep(exchange: &str) {
    let mut leader = Replica::with_burst(exchange, 8000, 4000);
    let mut follower = Replica::new();
    leader.deliver_all();
    (0..2).for_each(|_| leader.tick());
    assert!((1..8000).contains(&leader.rows(Table::Messages).len()));
    let snapshot = leader.store.store.snapshot_builder().build().unwrap();
    let received = ship(&snapshot, follower.store.store.snapshot_directory(), |_, _, _| {}).unwrap();
    follower.store.store.install(&received).unwrap();
    while leader.machine.garbage_entries() > 0 {
        follower.machine = Machine::open(&follower.store).unwrap();
        leader.tick();
        follower.tick();
        assert!(Table::ALL.into_iter().all(|table| leader.rows(table) == follower.rows(table)));
    }
    for table in [Table::Messages, Table::Places, Table::Due, Table::MessageIds, Table::Leases, Table::Garbage] {
        assert_eq!(follower.rows(table), []);
    }
    assert_eq!(follower.machine.queue("q").unwrap().totals.published, 8000);
}

mod slow {
    #[test]
    fn two_hundred_thousand_messages_pass_a_delayed_exchange_in_few_ticks() {
        for distinct_ids in [0, 200_000] {
            super::check_routed_counts(200_000, distinct_ids);
        }
    }

    /// The IDs also fill the history, so that each new page deletes an old one.
    #[test]
    fn half_a_million_messages_with_ids_take_few_ticks_and_writes() {
        super::check_counts(500_000, 500_000);
    }
}
