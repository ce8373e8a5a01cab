//! Tests that log entries and stored data in unsupported formats are rejected without being reported as corrupt.

use bytes::Bytes;
use dwell_machine::UnsupportedFormat::{Newer, PreRelease};
use dwell_machine::*;
use dwell_test_support::golden;

use crate::scenario::{START_MS, apply_all, orders};

/// Loads a scenario's recorded state store and appends `field`, an encoded protobuf field, to the first row of `table`.
/// This overrides the field's original value.
fn with_field(scenario: &str, table: Table, field: &[u8]) -> MemoryStore {
    let recorded = golden::rows(scenario);
    let (_, key, value) = recorded.rows().find(|row| row.0 == table).unwrap();
    let mut store = recorded.clone();
    store.put(table, key, Bytes::from([&value, field].concat()));
    store
}

#[track_caller]
fn assert_unsupported<T>(result: Result<T, StoreError>, expected: UnsupportedFormat) {
    let error = result.err();
    assert!(matches!(error, Some(StoreError::Unsupported(found)) if found == expected), "{error:?}");
}

#[test]
fn a_state_of_an_unsupported_format_is_neither_opened_nor_restored() {
    for (format, expected) in
        [(0, PreRelease), (FORMAT_V0_1 - 1, PreRelease), (COMMAND_FORMAT + 1, Newer(COMMAND_FORMAT + 1))]
    {
        // Field 20 is `command_format`.
        let before = with_field("v0.1/basic", Table::Meta, &[0xa0, 0x01, format as u8]);
        let mut store = before.clone();
        assert_unsupported(Machine::open(&store), expected);
        assert_unsupported(rebootstrap(&mut store, 8, [1].into(), &[].into()), expected);
        assert_unsupported(bootstrap_namespace(&mut store, 0), expected);
        assert!(store == before);
    }
}

#[test]
fn a_state_with_a_pre_release_consumer_is_refused() {
    // These bytes set protobuf field 7 (`rules`) to 0.
    assert_unsupported(Machine::open(&with_field("v0.1/leases", Table::Consumers, &[0x38, 0])), PreRelease);
}

#[test]
fn a_schedule_declared_before_the_format_was_adopted_is_supported() {
    // These bytes set the nested protobuf field `definition.recurrence.cron.grammar` to 0.
    let grammar = [0x12, 6, 0x0a, 4, 0x0a, 2, 0x18, 0];
    Machine::open(&with_field("v0.1/cron", Table::Schedules, &grammar)).unwrap();
}

#[test]
fn an_entry_of_an_unsupported_format_is_refused() {
    for (command, expected) in [
        (Command::adopt_format(FORMAT_V0_1 - 1), PreRelease),
        (Command::adopt_format(COMMAND_FORMAT + 1), Newer(COMMAND_FORMAT + 1)),
        (Command::Attach(Attach::default()), PreRelease),
        (Command::DeclareSchedule(Box::default()), PreRelease),
    ] {
        let error = Batch::decode(Batch::encode(START_MS, [command])).unwrap_err();
        assert!(matches!(error, BatchError::Unsupported(found) if found == expected), "{error}");
    }
}

#[test]
fn only_format_independent_commands_may_precede_adoption() {
    let mut store =
        apply_all(&[Batch::encode(START_MS, [Command::DetachAll(DetachAll {}), Command::Release(Release::default())])]);
    let before = store.clone();
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.command_format_applied(), 0, "the format must match that of a 0.1.0 replica");
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), ..DeclareQueue::default() });
    assert_unsupported(machine.apply(&mut store, START_MS, vec![declare]), PreRelease);
    assert!(store == before);
}

#[test]
fn an_entry_of_a_newer_version_is_refused() {
    let mut entry = Batch::encode(START_MS, [Command::Release(Release::default())]).to_vec();
    entry[0] = 2;
    assert!(matches!(Batch::decode(entry.into()), Err(BatchError::Version(2))));
}
