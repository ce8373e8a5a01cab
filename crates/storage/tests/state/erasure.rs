//! Tests that deleted rows leave a state store's files.

use std::time::Duration;

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::state::{CompactionPlan, ErasureStep, FileErasureError};
use dwell_test_support::stores::files_containing;

use crate::support::{incompressible, open, resources};

#[test]
fn deleted_rows_leave_tables_and_blobs_once_old_snapshots_are_released() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let body = |row: u8| incompressible(u64::from(row) + 1, [120, 8000][usize::from(row % 2)]);
    let is_stored = |row| !files_containing(directory.path(), &body(row)[40..72]).is_empty();
    for rows in [0..4, 4..8] {
        rows.for_each(|row| store.put(Table::Messages, &[row], Bytes::from(body(row))));
        store.commit(b"inserted").unwrap();
        store.flush().unwrap();
    }
    let transferred = store.snapshot_builder().build().unwrap();
    (6..8).for_each(|row| store.delete(Table::Messages, &[row]));
    store.commit(b"deleted").unwrap();

    let mut erasure = store.erasure();
    while erasure.advance().unwrap() != ErasureStep::Finished {
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(store.snapshot_builder().build().unwrap());
    assert!(is_stored(6) && is_stored(7) && !erasure.leftovers().unwrap().is_empty());
    drop(transferred);
    while !erasure.leftovers().unwrap().is_empty() {
        std::thread::sleep(Duration::from_millis(1));
    }
    for row in 0..8 {
        assert_eq!((is_stored(row), store.get(Table::Messages, &[row]).unwrap().is_some()), (row < 6, row < 6));
    }

    erasure.record(7).unwrap();
    assert_eq!(store.erasure().recorded(), Some(7));
    let installed = resources().snapshots_installed();
    store.install(&store.current_snapshot().unwrap()).unwrap();
    assert!(resources().snapshots_installed() > installed);
    assert!(store.erasure().recorded().is_none() && erasure.record(8).is_err());
}

#[test]
fn an_erasure_does_not_compact_while_compaction_is_paused() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store.put(Table::Messages, &[1], Bytes::from(incompressible(1, 120)));
    store.commit(b"inserted").unwrap();
    store.flush().unwrap();
    let mut erasure = store.erasure();
    let mut run = |room_bytes: u64| {
        CompactionPlan::measure(resources(), &[store.reader()]).unwrap().apply(room_bytes, false).unwrap();
        std::iter::repeat_with(|| erasure.advance()).find(|step| !matches!(step, Ok(ErasureStep::Advanced)))
    };
    assert!(matches!(run(0), Some(Err(FileErasureError::Paused))));
    assert!(matches!(run(u64::MAX), Some(Ok(ErasureStep::Finished))));
}

#[test]
fn a_blob_file_that_a_crash_left_unfinished_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store.put(Table::Messages, &[1], Bytes::from(incompressible(1, 8000)));
    store.commit(b"inserted").unwrap();
    store.flush().unwrap();
    drop(store);
    let unfinished = directory.path().join("db-1/000100.blob");
    std::fs::write(&unfinished, incompressible(2, 5000)).unwrap();

    let store = open(directory.path());
    assert!(!unfinished.exists());
    assert!(store.get(Table::Messages, &[1]).unwrap().is_some());
}
