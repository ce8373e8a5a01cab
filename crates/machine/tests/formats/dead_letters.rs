//! Golden-file tests for dead letters.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders};

/// Returns a log that rejects two messages with a reason and then moves one of them.
fn move_log() -> Vec<(u64, Vec<Command>)> {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    let settings = QueueSettings { idle_ttl_ms: 60_000, dead_letter, ..QueueSettings::default() };
    let declare = |queue: &str, settings| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
    };
    let messages = vec![message("first"), PublishMessage { priority: 1, ..message("second") }];
    let receive = Receive { queue: orders(), messages_max: 2, lease_timeout_ms: 1_000, bytes_max: 0 };
    let leases = vec![Lease { sequence: 2, token: 1 }, Lease { sequence: 1, token: 2 }];
    let reject = Nack { queue: orders(), leases, reject: true, error: "no order in it".into(), ..Nack::default() };
    let filter = Filter { ready: true, priority_min: 1, ..Filter::default() };
    let moving =
        MoveMatching { queue: "dead".into(), filter, cursor: Bytes::new(), to: orders(), ..Default::default() };
    vec![
        (START_MS, vec![declare("orders", settings), declare("dead", QueueSettings::default())]),
        (START_MS + 1, vec![Command::Publish(Publish { messages, producer: None })]),
        (START_MS + 2, vec![Command::Receive(receive), Command::Nack(reject)]),
        (START_MS + 3, vec![Command::MoveMatching(moving)]),
    ]
}

#[test]
fn dead_letters_match_the_recorded_files() {
    check_log("dead_letters", move_log());
    let mut store = golden::rows("dead_letters");
    let mut machine = Machine::open(&store).unwrap();
    let letter = machine.message(&store, "dead", 4).unwrap().unwrap().record;
    assert_eq!(letter.deaths[0].error, "no order in it");
    let_two_minutes_pass(&mut machine, &mut store);
    let moved = machine.message(&store, "orders", 5).unwrap().unwrap().record;
    assert!(moved.deaths[0].moved, "the message must be marked as moved");
}

#[test]
fn a_partially_routed_dead_letter_matches_the_recorded_files() {
    let declare = |queue, settings| Command::DeclareQueue(DeclareQueue { queue, settings, ..DeclareQueue::default() });
    let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
    let kind = ExchangeKind::Fanout.into();
    let mut commands = vec![
        declare(orders(), QueueSettings { dead_letter, message_ttl_ms: 1, ..QueueSettings::default() }),
        Command::DeclareExchange(DeclareExchange { exchange: "all".into(), kind, ..DeclareExchange::default() }),
    ];
    for queue in (0..100).map(|number| number.to_string()) {
        commands.push(declare(queue.clone(), QueueSettings::default()));
        commands.push(Command::Bind(Binding { exchange: "all".into(), destination: queue, ..Binding::default() }));
    }
    let mut large = message("large");
    large.content.headers.insert("long".into(), "x".repeat(60_000));
    commands.push(Command::Publish(Publish { messages: vec![large], producer: None }));
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    machine.apply(&mut store, START_MS, commands).unwrap();
    machine.apply(&mut store, START_MS + 10, vec![Command::Release(Release::default())]).unwrap();

    // The dead letter's copies take up megabytes, so compare only the records that track the fan-out's progress: the
    // source queue and the timer for the remaining copies, which fires 1 ms later.
    let prefixes = [
        format!("{} {:016x}", Table::Timers as u8, START_MS + 11),
        format!("{} 0000000000000001 ", Table::Queues as u8),
    ];
    let has_progress = |row: &&str| prefixes.iter().any(|prefix| row.starts_with(prefix));
    let rows: String = golden::format_rows(&store).split_inclusive('\n').filter(has_progress).collect();
    assert_eq!(
        (rows.lines().count(), &rows),
        (2, &golden::read_or_record("partial_dead_letter.excerpt", || rows.clone()))
    );
}
