//! Tests that a node with many Raft groups stays within its memory limit.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::state::{StateOptions, StateResources, StateStore};

const MEMORY_BYTES: usize = 16 << 20;
/// The size limit of one group's commit buffer.
const BOUND: usize = MEMORY_BYTES / 16;
const ROW_BYTES: usize = 16 << 10;

fn open(root: &Path, count: usize) -> (StateResources, Vec<StateStore>) {
    let resources =
        StateResources::new(StateOptions { memory_bytes: MEMORY_BYTES, ..StateOptions::default() }).unwrap();
    let stores = (0..count).map(|group| StateStore::open(&root.join(group.to_string()), &resources).unwrap()).collect();
    (resources, stores)
}

fn commit(store: &mut StateStore, keys: Range<u32>) {
    for key in keys.map(u32::to_be_bytes) {
        store.put(Table::Messages, &key, Bytes::from(vec![7; ROW_BYTES]));
        store.commit(&key).unwrap();
    }
}

fn tables(root: &Path, group: usize) -> usize {
    let files = std::fs::read_dir(root.join(format!("{group}/db-1"))).unwrap();
    files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|extension| extension == "sst")).count()
}

#[test]
fn buffered_rows_are_bounded_across_groups_and_never_lost() {
    let root = tempfile::tempdir().unwrap();
    let (resources, mut stores) = open(root.path(), 20);
    for key in 0..50 {
        for store in &mut stores {
            commit(store, key..key + 1);
            assert!(resources.memory().unwritten_bytes <= 6 * BOUND);
        }
    }
    drop(stores);
    assert_eq!(resources.memory().unwritten_bytes, 0);
    // Reopening also proves that every database was closed, because an open database would still be locked.
    for store in open(root.path(), 20).1 {
        assert_eq!(store.scan(Table::Messages, &[], &[1], 100).unwrap().len(), 50);
    }
}

#[test]
fn a_hibernated_group_releases_its_memory_and_stays_usable() {
    let root = tempfile::tempdir().unwrap();
    let (resources, mut stores) = open(root.path(), 1);
    let store = &mut stores[0];
    commit(store, 0..1);
    store.reader().release_memory().unwrap();
    assert_eq!((store.unwritten_bytes(), tables(root.path(), 0)), (0, 0), "small memtables should not be flushed");
    assert!(resources.memory().memtable_bytes < 128 << 10);
    commit(store, 1..40);
    store.reader().release_memory().unwrap();
    assert!(store.unwritten_bytes() == 0 && tables(root.path(), 0) > 0);
    commit(store, 40..41);
    assert_eq!(store.scan(Table::Messages, &[], &[1], 100).unwrap().len(), 41);
}

#[test]
fn an_idle_group_is_flushed_for_a_busy_one() {
    let root = tempfile::tempdir().unwrap();
    let (_resources, mut stores) = open(root.path(), 2);
    // Fill 5 MiB of the 8 MiB memtable budget.
    commit(&mut stores[0], 0..330);
    assert_eq!(tables(root.path(), 0), 0);
    let is_flushed = (0..1000).any(|step| {
        commit(&mut stores[1], step * 16..(step + 1) * 16);
        tables(root.path(), 0) > 0
    });
    assert!(is_flushed);
}
