//! Fuzzes the key-value records in the state store. Opening and querying the state machine must not panic.

use std::sync::LazyLock;

use bytes::Bytes;
use dwell_machine::{Machine, MemoryStore, Store as _, Table};
use dwell_test_support::golden;
use dwell_test_support::machine::run_all_queries;

use crate::target::Target;

/// The sample state stores that fuzz inputs are applied to.
pub static STORES: LazyLock<Vec<MemoryStore>> = LazyLock::new(golden::all_stores);

/// The length of the header of a fuzz input. Its four bytes select a state store, a record, an offset in the record's
/// key, and the bits to flip at that offset.
const FRAME_BYTES: usize = 4;
const VERSION_BYTES: usize = 1;

/// Returns the fuzz target for state store records. A prefix of the input selects a record, and the remaining bytes
/// replace the record's value.
pub fn target() -> Target {
    let mut samples = Vec::new();
    for (number, store) in STORES.iter().enumerate() {
        for (position, (_, _, value)) in store.rows().enumerate() {
            samples.push([&[number as u8, position as u8, 0, 0], &value[..]].concat().into());
        }
    }
    Target { samples, protobuf_offset: Some(FRAME_BYTES + VERSION_BYTES), read }
}

fn read(input: &[u8]) {
    let Some(([number, position, place, bits], value)) = input.split_first_chunk::<FRAME_BYTES>() else { return };
    let mut store = STORES[usize::from(*number) % STORES.len()].clone();
    let Some((table, key)) = row(&store, usize::from(*position)) else { return };
    store.delete(table, &key);
    let mut key = key.to_vec();
    if !key.is_empty() {
        let place = usize::from(*place) % key.len();
        key[place] ^= bits;
    }
    // The mutated key may collide with an existing record, so delete that record first.
    store.delete(table, &key);
    store.put(table, &key, Bytes::copy_from_slice(value));
    if let Ok(machine) = Machine::open(&store) {
        let _ = run_all_queries(&machine, &store);
    }
}

fn row(store: &MemoryStore, position: usize) -> Option<(Table, Bytes)> {
    let count = store.rows().count();
    let (table, key, _) = store.rows().nth(position % count.max(1))?;
    Some((table, Bytes::copy_from_slice(key)))
}
