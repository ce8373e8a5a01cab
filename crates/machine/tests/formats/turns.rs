//! What came with version 11: schedules that stand in line.

use dwell_machine::*;

use crate::{START_MS, check_written_log, golden, message, orders};

/// Each of them is dear enough for a step of its own.
fn log() -> Vec<(u64, Vec<Command>)> {
    let queue = Command::DeclareQueue(DeclareQueue { queue: orders(), ..DeclareQueue::default() });
    let schedule = |name: &str| {
        let recurrence =
            Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 100, anchor_ms: START_MS })) };
        // Its firings find no queue, so that the rows are few.
        let message = PublishMessage { routing_key: "missing".into(), ..message("tick") };
        let definition = ScheduleDefinition { recurrence, message, misfire_after_ms: 60_000, ..Default::default() };
        Command::DeclareSchedule(Box::new(DeclareSchedule { schedule: name.into(), definition, ..Default::default() }))
    };
    vec![
        (START_MS, vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 11 })]),
        (START_MS, vec![queue, schedule("first"), schedule("second"), schedule("third")]),
        (START_MS + 10_000, vec![Command::Release(Release {})]),
        (START_MS + 10_001, vec![Command::FireSchedules(FireSchedules { turn: 1 })]),
    ]
}

#[test]
fn schedules_in_line_are_read_and_lead_to_the_rows_of_version_11() {
    check_written_log("log-v11-turns.txt", "rows-v11-turns.txt", log(), Batch::encode_compact);
    let machine = Machine::open(&golden::rows("rows-v11-turns.txt")).unwrap();
    let fired = ["first", "second", "third"].map(|name| machine.schedule(name, 0).unwrap().fired);
    assert_eq!((fired, machine.has_schedules_in_line()), ([100, 100, 0], true));
    assert_eq!((log()[3].1[0].format(), machine.command_format_applied()), (11, 11));
}
