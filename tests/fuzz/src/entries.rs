//! Log entries: refused, or applied, and then a machine that is opened on the rows goes on like the one that made them.

use bytes::Bytes;
use dwell_hostile_bytes::decode_within;
use dwell_machine::{Applied, Batch, Command, Machine, Release};

use crate::rows::STORES;
use crate::rows::golden;
use crate::rows::hostile::{entry_bound, look_around};
use crate::subject::Subject;

const LOGS: [&str; 15] = [
    include_str!("../../../crates/machine/tests/golden/log-v1.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v2.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v3.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v4.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v4-schedules.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v5-leases.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v5-letters.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v5-outcomes.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v5-tries.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v6-owned.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v7-runs.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v11-turns.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v14-keepers.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v15-namespaces.txt"),
    include_str!("../../../crates/machine/tests/golden/log-v16-origins.txt"),
];
/// What is applied after the entry, and how much later, in milliseconds.
const LATER_MS: [u64; 3] = [0, 2000, 100_000_000];

/// The first byte says to which rows the entry is applied, the second one is its version.
pub fn subject() -> Subject {
    let samples = LOGS.iter().flat_map(|log| golden::entries(log));
    let sample = |(position, entry): (usize, Bytes)| [&[position as u8], &entry[..]].concat().into();
    Subject { samples: samples.enumerate().map(sample).collect(), protobuf_from: Some(2), read }
}

fn read(input: &[u8]) {
    let Some((rows, entry)) = input.split_first() else { return };
    let entry = Bytes::copy_from_slice(entry);
    let Ok((stamp, commands)) = decode_within(entry.len(), entry_bound(), || Batch::decode(entry.clone())).unwrap()
    else {
        return;
    };
    for encode in [Batch::encode, Batch::encode_compact] {
        assert_eq!(Batch::decode(encode(stamp, commands.clone())).unwrap(), (stamp, commands.clone()));
    }

    let mut store = STORES[usize::from(*rows) % STORES.len()].clone();
    let mut machine = Machine::open(&store).unwrap();
    machine.apply(&mut store, stamp, commands).unwrap();
    let mut other_store = store.clone();
    for later_ms in LATER_MS {
        let mut other = Machine::open(&other_store).unwrap();
        look_around(&other, &other_store).unwrap();
        let at_ms = machine.now_ms().saturating_add(later_ms);
        let applied = machine.apply(&mut store, at_ms, vec![Command::Release(Release {})]).unwrap();
        let applied_there = other.apply(&mut other_store, at_ms, vec![Command::Release(Release {})]).unwrap();
        assert_same(&applied, &applied_there);
        assert!(store.rows().eq(other_store.rows()), "rows of a machine that was opened again, {later_ms} ms later");
    }
}

fn assert_same(one: &Applied, other: &Applied) {
    assert_eq!(one.replies, other.replies);
    assert_eq!(one.effects, other.effects);
    assert_eq!(one.released, other.released);
}
