//! What came with version 12: a dead letter that has reached a part of its queues.

use dwell_machine::*;

use crate::{START_MS, golden, message, orders, rows_of};

#[test]
fn a_part_of_a_dead_letter_leads_to_the_rows_of_version_12() {
    let declare = |queue, settings| Command::DeclareQueue(DeclareQueue { queue, settings, ..DeclareQueue::default() });
    let dead_letter = Some(DeadLetter { exchange: "all".into(), routing_key: None });
    let kind = ExchangeKind::Fanout.into();
    let mut commands = vec![
        Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 12 }),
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
    machine.apply(&mut store, START_MS + 10, vec![Command::Release(Release {})]).unwrap();

    // The copies are megabytes. What is new stands in the first queue's row, and in the timer of the rest.
    let is_new = |row: &&str| row.starts_with("Timers ") || row.starts_with("Queues 0000000000000001 ");
    let rows: String = rows_of(&store).split_inclusive('\n').filter(is_new).collect();
    assert_eq!((rows.lines().count(), &rows), (2, &golden("rows-v12-parts.txt", || rows.clone())));
}
