//! What came with version 13: a producer that has ended.

use dwell_machine::*;

use crate::{START_MS, golden, message, rows_of};

#[test]
fn a_producer_that_has_ended_leads_to_the_rows_of_version_13() {
    let producer =
        ProducerSequence { producer_id: "p".into(), sequence: 1, ends_if_refused: true, ..Default::default() };
    let commands = vec![
        Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 13 }),
        Command::Publish(Publish { messages: vec![message("to no queue")], producer: Some(producer) }),
    ];
    let (stamp, commands) = Batch::decode(Batch::encode_compact(START_MS, commands)).unwrap();
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    machine.apply(&mut store, stamp, commands).unwrap();

    assert!(machine.producer(&store, "p").unwrap().unwrap().has_ended);
    let rows = rows_of(&store);
    assert_eq!(rows, golden("rows-v13-retries.txt", || rows.clone()));
}
