//! Tests hashing the contents of a state store.

use std::path::Path;

use bytes::Bytes;
use dwell_machine::{MemoryStore, Store, Table};
use dwell_storage::state::{StateOptions, StateResources, StateStore};

fn open(directory: &Path) -> StateStore {
    StateStore::open(directory, &StateResources::new(StateOptions::default()).unwrap()).unwrap()
}

/// Adds rows to every table, including keys at both ends of the key range.
fn fill(store: &mut impl Store) {
    for table in Table::ALL {
        for key in [&[][..], &[0], b"key", &[0xff; 100]] {
            store.put(table, key, Bytes::from(vec![table as u8; key.len()]));
        }
    }
}

fn digest(store: &StateStore) -> dwell_machine::StateDigest {
    store.digester().digest(|| (), || true).unwrap().unwrap()
}

#[test]
fn rows_on_disk_and_in_memory_have_the_same_digest() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let mut memory = MemoryStore::default();
    fill(&mut store);
    fill(&mut memory);
    assert_eq!(digest(&store), MemoryStore::default().digest(), "nothing is committed yet");
    store.commit(b"position").unwrap();
    assert_eq!(digest(&store), memory.digest());
    store.flush().unwrap();
    assert_eq!(digest(&store), memory.digest(), "a flush must not change the digest");

    store.delete(Table::Queues, b"key");
    memory.delete(Table::Queues, b"key");
    store.commit(b"another position").unwrap();
    assert_eq!(digest(&store), memory.digest());
}

#[test]
fn changing_one_byte_changes_the_digest() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    fill(&mut store);
    store.commit(b"position").unwrap();
    let before = digest(&store);
    store.put(Table::Queues, b"key", Bytes::from_static(b"\x02\x02\x03"));
    store.commit(b"position").unwrap();
    assert_ne!(digest(&store), before);
}

#[test]
fn a_digest_excludes_later_commits() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    fill(&mut store);
    store.commit(b"position").unwrap();
    let before = digest(&store);
    let digester = store.digester();
    let meanwhile = || {
        store.put(Table::Queues, b"later", Bytes::from_static(b"row"));
        store.commit(b"later").unwrap();
    };
    assert_eq!(digester.digest(meanwhile, || true).unwrap(), Some(before));
    assert_ne!(digest(&store), before);
}

#[test]
fn a_digest_is_cancelled_with_its_caller() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    for number in 0..20_000_u32 {
        store.put(Table::Queues, &number.to_be_bytes(), Bytes::from_static(b"row"));
    }
    store.commit(b"position").unwrap();
    assert_eq!(store.digester().digest(|| (), || false).unwrap(), None);
}
