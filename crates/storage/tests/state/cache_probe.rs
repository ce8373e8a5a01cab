//! Tests of finding and loading the blocks that are not cached.

use std::path::Path;

use bytes::Bytes;
use dwell_machine::{Store as _, StoreRead, Table};
use dwell_storage::state::{CacheMiss, StateOptions, StateResources, StateStore, count_file_reads};

use crate::support::open;

fn flushed_store(directory: &Path) -> StateStore {
    let mut store = open(directory);
    store.put(Table::Groups, b"key", Bytes::from_static(b"value"));
    store.put(Table::MessageIds, b"key", Bytes::from_static(b"value"));
    store.commit(b"applied").unwrap();
    store.flush().unwrap();
    store
}

/// Returns whether a lookup and a scan find their rows.
fn read(store: &impl StoreRead) -> [bool; 2] {
    let got = store.get(Table::Groups, b"key");
    let scanned = store.scan(Table::MessageIds, b"a", b"z", 10);
    [got.is_ok_and(|value| value.is_some()), scanned.is_ok_and(|rows| rows.len() == 1)]
}

fn misses(store: &StateStore) -> Vec<CacheMiss> {
    let probe = store.cache_probe();
    let (_, file_reads) = count_file_reads(|| read(&probe));
    assert_eq!(file_reads, 0);
    probe.into_misses()
}

#[test]
fn loading_the_misses_of_a_probe_spares_the_store_its_file_reads() {
    let directory = tempfile::tempdir().unwrap();
    let store = flushed_store(directory.path());
    let missed = misses(&store);
    assert_eq!(missed.len(), 2);

    let ((), file_reads) = count_file_reads(|| missed.iter().for_each(|miss| store.cache_loader().load(miss)));
    assert!(file_reads >= 2, "{file_reads}");
    assert_eq!(misses(&store), []);
    assert_eq!(count_file_reads(|| read(&store)), ([true, true], 0));
}

#[test]
fn a_loader_does_not_keep_its_store_open() {
    let directory = tempfile::tempdir().unwrap();
    let store = flushed_store(directory.path());
    let loader = store.cache_loader();
    let missed = misses(&store);
    drop(store);

    loader.load(&missed[0]);
    assert_eq!(read(&open(directory.path())), [true, true]);
}

#[test]
fn a_small_cache_keeps_loaded_blocks_beside_full_memtables() {
    const MEMORY_BYTES: usize = 12 << 20;
    const BLOCK_BYTES: usize = 8 << 10;
    let directory = tempfile::tempdir().unwrap();
    let resources = StateResources::new(StateOptions { memory_bytes: MEMORY_BYTES, ..Default::default() }).unwrap();
    let mut store = StateStore::open(directory.path(), &resources).unwrap();
    let write_block = |store: &mut StateStore, number: usize| {
        store.put(Table::Groups, &number.to_be_bytes(), Bytes::from_static(&[0; BLOCK_BYTES]));
        store.commit(b"applied").unwrap();
        while store.is_writing() {
            std::thread::yield_now();
        }
    };

    // The flushed blocks and the memtables each take a third of the memory.
    let flushed = 0..MEMORY_BYTES / 3 / BLOCK_BYTES;
    flushed.clone().for_each(|number| write_block(&mut store, number));
    store.flush().unwrap();
    for number in (flushed.end..).take_while(|_| resources.memory().memtable_bytes < MEMORY_BYTES / 3) {
        write_block(&mut store, number);
    }

    let read_flushed = || {
        for number in flushed.clone() {
            assert!(store.get(Table::Groups, &number.to_be_bytes()).unwrap().is_some());
        }
    };
    assert!(count_file_reads(read_flushed).1 >= flushed.end as u64);
    assert_eq!(count_file_reads(read_flushed).1, 0);
}

/// Returns the number of bytes that this thread has read from files.
#[cfg(target_os = "linux")]
fn bytes_read() -> usize {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn a_loader_reads_the_blocks_of_a_message_but_not_its_blob() {
    use std::hash::{BuildHasher as _, RandomState};

    const BLOB_BYTES: usize = 1 << 20;
    let hasher = RandomState::new();
    let incompressible = (0..BLOB_BYTES / 8).flat_map(|number| hasher.hash_one(number).to_le_bytes());

    // The messages are in the newer of two files, whose filter is consulted.
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let small = Bytes::from_static(b"value");
    for rows in [[(b"a", small.clone()), (b"z", small.clone())], [(b"b", incompressible.collect()), (b"c", small)]] {
        for (key, value) in rows {
            store.put(Table::Messages, key, value);
        }
        store.commit(b"applied").unwrap();
        store.flush().unwrap();
    }

    let probe = store.cache_probe();
    assert!(probe.get(Table::Messages, b"b").is_err());
    let before = bytes_read();
    store.cache_loader().load(&probe.into_misses()[0]);
    assert!(bytes_read() - before < BLOB_BYTES / 2);
    assert!(store.cache_probe().get(Table::Messages, b"c").unwrap().is_some());
}
