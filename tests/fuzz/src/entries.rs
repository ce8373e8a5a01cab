//! Fuzzes Raft log entries. If an entry decodes successfully, it is applied to a state machine. A second state machine,
//! reopened from the resulting storage, must then behave identically.

use bytes::Bytes;
use dwell_machine::{Applied, Batch, Command, Machine, Release, StoreError};
use dwell_test_support::decoding::decode_within;
use dwell_test_support::golden;
use dwell_test_support::machine::{entry_bound, run_all_queries};

use crate::rows::STORES;
use crate::target::Target;

/// The time steps to take after applying the fuzzed log entry, in milliseconds. After each step, a `Release` command
/// processes any messages that have become due.
const LATER_MS: [u64; 3] = [0, 2000, 100_000_000];

/// Returns the fuzz target for log entries. The first input byte selects the initial state store, and the second byte
/// is the entry's format version.
pub fn target() -> Target {
    let samples = golden::all_entries().into_iter();
    let sample = |(position, entry): (usize, Bytes)| [&[position as u8], &entry[..]].concat().into();
    Target { samples: samples.enumerate().map(sample).collect(), protobuf_offset: Some(2), read }
}

fn read(input: &[u8]) {
    let Some((rows, entry)) = input.split_first() else { return };
    let entry = Bytes::copy_from_slice(entry);
    let Ok((stamp, commands)) = decode_within(entry.len(), entry_bound(), || Batch::decode(entry.clone())).unwrap()
    else {
        return;
    };
    assert_eq!(Batch::decode(Batch::encode(stamp, commands.clone())).unwrap(), (stamp, commands.clone()));

    let mut store = STORES[usize::from(*rows) % STORES.len()].clone();
    let mut machine = Machine::open(&store).unwrap();
    match machine.apply(&mut store, stamp, commands) {
        Err(StoreError::Unsupported(_)) => return,
        applied => applied.unwrap(),
    };
    let mut other_store = store.clone();
    for later_ms in LATER_MS {
        let mut other = Machine::open(&other_store).unwrap();
        run_all_queries(&other, &other_store).unwrap();
        let at_ms = machine.now_ms().saturating_add(later_ms);
        let applied = machine.apply(&mut store, at_ms, vec![Command::Release(Release::default())]).unwrap();
        let applied_there = other.apply(&mut other_store, at_ms, vec![Command::Release(Release::default())]).unwrap();
        assert_same(&applied, &applied_there);
        assert!(store.rows().eq(other_store.rows()), "the reopened state machine's rows differ {later_ms} ms later");
    }
}

fn assert_same(one: &Applied, other: &Applied) {
    assert_eq!(one.replies, other.replies);
    assert_eq!(one.effects, other.effects);
    assert_eq!(one.released, other.released);
}
