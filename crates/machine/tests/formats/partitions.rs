//! Golden-file tests for partitions.

use dwell_machine::*;

use crate::formats::scenario::{START_MS, check_log, message, orders};

fn declare(queue: &str) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..Default::default() })
}

fn lead(index: u32) -> Command {
    Command::AdvanceIds(AdvanceIds { partition: Some(Partition { index, count: 3 }), ..AdvanceIds::default() })
}

#[test]
fn the_first_partition_matches_the_recorded_files() {
    let attach =
        Attach { queue: orders(), consumer_id: "ann".into(), attachment: 7, is_pulled: true, ..Attach::default() };
    let publish = Publish { messages: vec![message("a"), message("b")], producer: None };
    let commands = vec![
        lead(0),
        declare("orders"),
        declare("others"),
        Command::ConfirmTopologyChanges(ConfirmTopologyChanges { through: 1 }),
        Command::Publish(publish),
        Command::Attach(attach),
        Command::Take(Take { consumer: 1, attachment: 7, count: 1, is_idle: true }),
    ];
    check_log("first-partition", vec![(START_MS, commands)]);
}

#[test]
fn another_partition_matches_the_recorded_files() {
    let change = TopologyChange { number: 1, last_queue: 40, command: Some(declare("orders")) };
    check_log("other-partition", vec![(START_MS, vec![lead(2), Command::ReplayTopologyChange(Box::new(change))])]);
}
