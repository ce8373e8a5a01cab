//! Rows: what somebody changed in them is refused when the machine is opened, or shown.

#[path = "../../../crates/machine/tests/golden/text.rs"]
pub mod golden;
#[path = "../../../crates/machine/tests/hostile/mod.rs"]
pub mod hostile;

use std::sync::LazyLock;

use bytes::Bytes;
use dwell_machine::{Machine, MemoryStore, Store as _, Table};

use crate::subject::Subject;
use hostile::look_around;

/// An empty store and the golden stores, each before and after an upgrade to the current command format.
pub static STORES: LazyLock<Vec<MemoryStore>> = LazyLock::new(|| {
    let texts = [
        "",
        include_str!("../../../crates/machine/tests/golden/rows-v1.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v2.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v4.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v4-schedules.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v5-leases.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v5-letters.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v5-outcomes.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v5-tries.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v6-owned.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v7-runs.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v11-turns.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v14-keepers.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v15-namespaces.txt"),
        include_str!("../../../crates/machine/tests/golden/rows-v16-origins.txt"),
    ];
    hostile::before_and_after_upgrade(&texts.map(golden::store)).unwrap()
});

/// Of which store the row is, which one it is, at which place its key is changed, and by which bits.
const FRAME_BYTES: usize = 4;
const VERSION_BYTES: usize = 1;

/// After the frame comes the row's new value.
pub fn subject() -> Subject {
    let mut samples = Vec::new();
    for (number, store) in STORES.iter().enumerate() {
        for (position, (_, _, value)) in store.rows().enumerate() {
            samples.push([&[number as u8, position as u8, 0, 0], &value[..]].concat().into());
        }
    }
    Subject { samples, protobuf_from: Some(FRAME_BYTES + VERSION_BYTES), read }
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
    // Another row may have this key.
    store.delete(table, &key);
    store.put(table, &key, Bytes::copy_from_slice(value));
    if let Ok(machine) = Machine::open(&store) {
        let _ = look_around(&machine, &store);
    }
}

fn row(store: &MemoryStore, position: usize) -> Option<(Table, Bytes)> {
    let count = store.rows().count();
    let (table, key, _) = store.rows().nth(position % count.max(1))?;
    Some((table, Bytes::copy_from_slice(key)))
}
