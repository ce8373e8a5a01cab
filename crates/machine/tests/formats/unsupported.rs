//! Tests that log entries and stored data in unsupported formats are rejected without being reported as corrupt.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, orders};

/// Returns a recorded state store whose format has been changed to `format`.
fn store_of_format(format: u32) -> MemoryStore {
    let recorded = golden::rows("basic");
    let (_, key, value) = recorded.rows().find(|row| row.0 == Table::Meta).unwrap();
    let mut store = recorded.clone();
    // A second value for protobuf field 20 (`command_format`) overrides the first.
    store.put(Table::Meta, key, Bytes::from([&value, &[0xa0, 0x01, format as u8][..]].concat()));
    store
}

#[track_caller]
fn assert_unsupported<T>(result: Result<T, StoreError>, found: u32) {
    let error = result.err();
    let expected = UnsupportedFormat { found, supported: COMMAND_FORMAT };
    assert!(matches!(error, Some(StoreError::Unsupported(refused)) if refused == expected), "{error:?}");
}

#[test]
fn a_state_of_an_unsupported_format_is_neither_opened_nor_restored() {
    for format in [0, COMMAND_FORMAT - 1, NEXT_FORMAT] {
        let before = store_of_format(format);
        let mut store = before.clone();
        assert_unsupported(Machine::open(&store), format);
        assert_unsupported(rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &[].into()), format);
        assert_unsupported(bootstrap_namespace(&mut store, COMMAND_FORMAT, 0, 0), format);
        assert!(store == before);
    }
}

#[test]
fn no_command_of_an_entry_in_an_unsupported_format_is_applied() {
    for format in [COMMAND_FORMAT - 1, NEXT_FORMAT] {
        let mut store = MemoryStore::default();
        let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), ..DeclareQueue::default() });
        let commands = vec![declare, Command::adopt_format(format)];
        assert_unsupported(Machine::open(&store).unwrap().apply(&mut store, START_MS, commands), format);
        assert!(store == MemoryStore::default());
    }
}

#[test]
fn the_next_format_is_adopted_only_by_a_command_and_then_permanently() {
    let mut store = MemoryStore::default();
    let mut machine = Machine::open_supporting(&store, NEXT_FORMAT).unwrap();
    for (command, adopted) in [
        (Command::Release(Release::default()), COMMAND_FORMAT),
        (Command::adopt_format(NEXT_FORMAT), NEXT_FORMAT),
        (Command::adopt_format(COMMAND_FORMAT), NEXT_FORMAT),
    ] {
        machine.apply(&mut store, START_MS, vec![command]).unwrap();
        assert_eq!(Machine::open_supporting(&store, NEXT_FORMAT).unwrap().command_format_applied(), adopted);
        assert_eq!(Machine::open(&store).is_ok(), adopted == COMMAND_FORMAT);
    }
}

#[test]
fn the_error_names_both_formats_and_the_remedy() {
    assert_eq!(
        [17, 19].map(|found| UnsupportedFormat { found, supported: 18 }.to_string()),
        [
            "the data has format 17, but this version of Dwell supports format 18; older data cannot be converted, so \
             use the version that wrote it, or create a new cluster",
            "the data has format 19, but this version of Dwell supports format 18; use the newer version that wrote \
             the data",
        ]
    );
}

#[test]
fn an_entry_of_a_newer_version_is_refused() {
    let mut entry = Batch::encode(START_MS, [Command::Release(Release::default())]).to_vec();
    entry[0] = 2;
    assert!(matches!(Batch::decode(entry.into()), Err(BatchError::Version(2))));
}
