//! Tests that compaction stays within the free disk space, and reclaims the space of deleted rows.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::state::{CompactionPlan, ErasureStep, StateOptions, StateResources, StateStore};

use crate::support::{export, incompressible, open, reclaim_until, resources};

fn insert(store: &mut StateStore, messages: Range<u64>, body_bytes: usize) {
    for message in messages {
        store.put(Table::Messages, &message.to_be_bytes(), Bytes::from(incompressible(message, body_bytes)));
    }
    store.commit(b"inserted").unwrap();
    store.flush().unwrap();
}

fn delete(store: &mut StateStore, messages: impl Iterator<Item = u64>) {
    messages.for_each(|message| store.delete(Table::Messages, &message.to_be_bytes()));
    store.commit(b"deleted").unwrap();
}

fn plan(store: &StateStore) -> CompactionPlan {
    CompactionPlan::measure(resources(), &[store.reader()]).unwrap()
}

/// Plans compactions as a node with enough disk space does, until none is left to run.
fn settle(store: &StateStore) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while plan(store).apply(u64::MAX, false).unwrap() || store.reader().is_compacting().unwrap() {
        assert!(Instant::now() < deadline, "compaction did not end");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_deleted_backlog_is_freed_without_further_writes() {
    // The second size is stored in blob files.
    for (messages, body_bytes) in [(8000, 1 << 10), (500, 16 << 10)] {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        let mut store = open(&directory.groups().join("1"));
        insert(&mut store, 0..1, 1);
        insert(&mut store, 1..messages, body_bytes);
        let full = directory.space().state_bytes;
        assert!(!store.reader().has_deletions_to_flush().unwrap());

        delete(&mut store, 1..messages);
        assert!(store.reader().has_deletions_to_flush().unwrap(), "the deletions are in the commit buffer");
        // Starting an export writes the buffer.
        export(&store).unwrap();
        assert!(store.reader().has_deletions_to_flush().unwrap(), "the deletions are in the memtable");

        store.reader().flush_deletions().unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while directory.space().state_bytes > full / 10 {
            assert!(Instant::now() < deadline, "the space of {body_bytes}-byte messages was not freed");
            plan(&store).apply(u64::MAX, false).unwrap();
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(store.get(Table::Messages, &0_u64.to_be_bytes()).unwrap().is_some());
    }
}

#[test]
fn few_deletions_do_not_rewrite_a_backlog_even_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    // This size makes more files than RocksDB loads the statistics of.
    let options = StateOptions { base_level_bytes: 1 << 20, ..StateOptions::default() };
    let reopen = || StateStore::open(directory.path(), &StateResources::new(options.clone()).unwrap()).unwrap();
    let mut store = reopen();
    insert(&mut store, 0..10_000, 1 << 10);
    // An erasure moves all rows to the last level.
    let mut erasure = store.erasure();
    while erasure.advance().unwrap() != ErasureStep::Finished {}
    drop((erasure, store));

    let mut store = reopen();
    delete(&mut store, (0..10_000).step_by(50));
    assert!(!store.reader().has_deletions_to_flush().unwrap());
    let snapshot = store.snapshot_builder().build().unwrap();
    settle(&store);
    assert_eq!(snapshot.stale_bytes(), 0);
}

#[test]
fn scattered_deletions_are_reclaimed_after_compaction_and_the_next_snapshot() {
    // The second size is stored in blob files.
    for (messages, body_bytes) in [(3000, 1 << 10), (300, 16 << 10)] {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        let mut store = open(&directory.groups().join("1"));
        insert(&mut store, 0..messages / 2, body_bytes);
        insert(&mut store, messages / 2..messages, body_bytes);
        drop(store.snapshot_builder().build().unwrap());
        let full = directory.space().state_bytes;
        assert!(full >= messages * body_bytes as u64 && store.current_snapshot().unwrap().stale_bytes() == 0);

        // New rows keep the share of tombstones below the one at which they are compacted anyway.
        delete(&mut store, (0..messages).step_by(3));
        insert(&mut store, messages..2 * messages, 1);
        let is_reclaimed = || directory.space().state_bytes < full * 4 / 5;
        reclaim_until(&store, u64::MAX, || !plan(&store).apply(u64::MAX, true).unwrap() && is_reclaimed());
        assert!(store.current_snapshot().unwrap().stale_bytes() > full / 2);
        // A compaction that is still running makes the new snapshot stale too. A node then takes another.
        reclaim_until(&store, u64::MAX, || {
            if store.current_snapshot().unwrap().stale_bytes() >= full / 20 {
                drop(store.snapshot_builder().build().unwrap());
            }
            directory.space().snapshot_bytes < full / 10
        });

        for message in 0..messages {
            let expected = (message % 3 != 0).then(|| Bytes::from(incompressible(message, body_bytes)).into());
            assert_eq!(store.get(Table::Messages, &message.to_be_bytes()).unwrap(), expected);
        }
    }
}

#[test]
fn a_compaction_that_does_not_fit_waits_until_its_rows_are_deleted() {
    const ROOM_BYTES: u64 = 256 << 10;
    let root = tempfile::tempdir().unwrap();
    let directory = DataDirectory::new(root.path());
    let mut store = open(&directory.groups().join("1"));
    insert(&mut store, 0..1000, 1 << 10);
    let reserve_bytes = plan(&store).reserve_bytes();
    assert!(reserve_bytes > 1000 << 10 && !plan(&store).apply(2 * reserve_bytes, false).unwrap());
    assert!(plan(&store).apply(ROOM_BYTES, false).unwrap());
    // RocksDB would compact level 0 at eight files, and stop writes at 96.
    for message in 1000..1100 {
        insert(&mut store, message..message + 1, 1);
    }
    assert!(plan(&store).reserve_bytes() > reserve_bytes && store.reader().compaction_debt().level0_files > 100);
    let full = directory.space().state_bytes;

    delete(&mut store, 0..1100);
    reclaim_until(&store, ROOM_BYTES, || directory.space().state_bytes < full / 2);
}

#[test]
fn deleting_a_range_frees_its_files_although_no_compaction_fits() {
    const ROOM_BYTES: u64 = 256 << 10;
    let root = tempfile::tempdir().unwrap();
    let directory = DataDirectory::new(root.path());
    let mut store = open(&directory.groups().join("1"));
    for file in 0..32 {
        insert(&mut store, file * 100..(file + 1) * 100, 1 << 10);
    }
    // Wait until the older files have left level 0. The commits keep the cached debt from being reused.
    let deadline = Instant::now() + Duration::from_secs(60);
    while store.reader().compaction_debt().level0_files >= 8 {
        assert!(Instant::now() < deadline, "level 0 was not compacted");
        insert(&mut store, 0..0, 0);
    }
    assert!(plan(&store).apply(ROOM_BYTES, false).unwrap());
    let full = directory.space().state_bytes;

    delete(&mut store, 0..1650);
    reclaim_until(&store, ROOM_BYTES, || directory.space().state_bytes < full * 4 / 5);
    drop(store);
    let store = open(&directory.groups().join("1"));
    for message in 0..3200_u64 {
        assert_eq!(store.get(Table::Messages, &message.to_be_bytes()).unwrap().is_some(), message >= 1650);
    }
}
