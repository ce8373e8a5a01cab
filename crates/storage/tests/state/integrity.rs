//! Tests that RocksDB's embedded checksums detect corruption, even if the data was already corrupt when a snapshot was
//! taken.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dwell_machine::{COMMAND_FORMAT, Store, Table};
use dwell_storage::corruption::{CorruptPart, CorruptionSignal};
use dwell_storage::snapshot::{Snapshot, SnapshotFile};
use dwell_storage::state::{FileScrub, ScrubFailure, StateStore};
use dwell_test_support::stores::rows;
use prost::encoding;
use tempfile::{TempDir, tempdir};

use crate::support::{export, reclaim_until, resources, ship};

fn open(directory: &Path) -> StateStore {
    StateStore::open(directory, &resources().reporting_to(CorruptionSignal::default())).unwrap()
}

fn reported(store: &StateStore) -> Option<CorruptPart> {
    store.resources().corruption().corruption().map(|corruption| corruption.part)
}

/// Writes data to all column families and flushes it. The first two messages are stored in blob files.
fn write(store: &mut StateStore, numbers: Range<u64>) {
    for number in numbers.clone() {
        let length = if number < numbers.start + 2 { 5000 } else { 400 };
        for table in [Table::Queues, Table::Messages, Table::Ready] {
            store.put(table, &number.to_be_bytes(), Bytes::from(vec![number as u8; length]));
        }
    }
    store.commit(b"applied").unwrap();
    store.flush().unwrap();
}

fn filled(rows: u64) -> (TempDir, StateStore) {
    let directory = tempdir().unwrap();
    let mut store = open(directory.path());
    write(&mut store, 0..rows);
    (directory, store)
}

fn largest(directory: &Path, pattern: &str) -> PathBuf {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let matching = entries.filter(|entry| entry.file_name().to_string_lossy().contains(pattern));
    matching.map(|entry| entry.path()).max_by_key(|path| length(path)).unwrap()
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

fn flip(path: &Path, offset: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << (offset % 8))], offset).unwrap();
}

fn finish(mut scrub: FileScrub) -> Result<u64, ScrubFailure> {
    while !scrub.is_finished() {
        scrub.advance(1000)?;
    }
    let (done, total) = scrub.progress();
    assert_eq!(done, total);
    Ok(total)
}

#[test]
fn every_byte_of_a_table_or_blob_file_is_verified_even_if_cached_or_shadowed() {
    let (directory, mut store) = filled(3);
    let files = [".sst", ".blob"].map(|pattern| largest(&directory.path().join("db-1"), pattern));
    store.delete(Table::Messages, &0_u64.to_be_bytes());
    store.commit(b"applied").unwrap();
    store.flush().unwrap();
    rows(&store);
    for path in files {
        for offset in 0..length(&path) {
            flip(&path, offset);
            assert!(store.verify().is_err_and(|error| error.is_corruption()), "{path:?} at {offset}");
            flip(&path, offset);
        }
        store.verify().unwrap();
    }
}

#[test]
fn a_digest_reports_the_corruption_that_it_finds() {
    let (directory, store) = filled(3);
    let path = largest(&directory.path().join("db-1"), ".blob");
    flip(&path, length(&path) / 3);
    assert!(store.digester().digest(|| (), || true).unwrap_err().is_corruption());
    assert_eq!(reported(&store), Some(CorruptPart::State));
}

#[test]
fn a_truncated_or_missing_file_is_corruption() {
    for (pattern, step) in [(".sst", 37), (".blob", 1), ("CURRENT", 1)] {
        let (directory, store) = filled(3);
        let path = largest(&directory.path().join("db-1"), pattern);
        for length in (0..length(&path)).rev().step_by(step) {
            File::options().write(true).open(&path).unwrap().set_len(length).unwrap();
            assert!(store.verify().is_err_and(|error| error.is_corruption()), "{path:?} at {length}");
        }
        fs::remove_file(&path).unwrap();
        assert!(store.verify().unwrap_err().is_corruption());
    }
}

#[test]
fn a_snapshot_is_not_built_from_a_corrupt_file() {
    for pattern in [".sst", ".blob", "MANIFEST-"] {
        let (directory, store) = filled(500);
        let path = largest(&directory.path().join("db-1"), pattern);
        flip(&path, length(&path) / 2);
        assert!(store.snapshot_builder().build().unwrap_err().is_corruption(), "{pattern}");
        assert_eq!(reported(&store), Some(CorruptPart::State));
        assert!(store.current_snapshot().is_none());
    }
}

#[test]
fn a_file_of_the_previous_snapshot_is_not_read_again_and_keeps_its_checksum() {
    let (directory, store) = filled(3);
    store.snapshot_builder().build().unwrap();
    flip(&largest(&directory.path().join("db-1"), ".blob"), 80);
    let snapshot = store.snapshot_builder().build().unwrap();
    assert!(ship(&snapshot, tempdir().unwrap().path(), |_, _, _| {}).unwrap_err().is_corruption());
}

fn describe(directory: &Path, name: &str) -> SnapshotFile {
    let bytes = fs::read(directory.join(name)).unwrap();
    SnapshotFile { name: name.to_owned(), length: bytes.len() as u64, crc32: crc32fast::hash(&bytes) }
}

fn write_sealed(path: &Path, magic: &[u8], body: &[u8]) {
    let sealed = [magic, &COMMAND_FORMAT.to_be_bytes(), body].concat();
    fs::write(path, [&sealed[..], &crc32fast::hash(&sealed).to_be_bytes()].concat()).unwrap();
}

/// Writes a snapshot manifest whose checksums match the files as they are, even if they are corrupt.
fn write_matching_manifest(snapshot: &Snapshot, directory: &Path) {
    let mut body = Vec::new();
    encoding::bytes::encode(1, snapshot.applied(), &mut body);
    for file in snapshot.files() {
        encoding::message::encode(2, &describe(directory, &file.name), &mut body);
    }
    write_sealed(&directory.join("MANIFEST"), b"DWELLSNP", &body);
}

#[test]
fn corruption_that_matches_the_manifest_is_detected_by_the_embedded_checksums() {
    let (directory, store) = filled(3);
    let snapshot = store.snapshot_builder().build().unwrap();
    drop(store);
    let files = directory.path().join("snapshots/1");
    let scratch = tempdir().unwrap();
    flip(&largest(&files, ".blob"), 80);
    write_matching_manifest(&snapshot, &files);

    let store = open(directory.path());
    let snapshot = store.current_snapshot().unwrap();
    assert!(snapshot.verify().unwrap_err().is_corruption());
    assert!(ship(&snapshot, scratch.path(), |_, _, _| {}).unwrap_err().is_corruption());
}

#[test]
fn an_export_fails_on_a_corrupt_row_and_reports_it() {
    let (directory, store) = filled(3);
    flip(&largest(&directory.path().join("db-1"), ".blob"), 80);
    assert!(export(&store).unwrap_err().is_corruption());
    assert_eq!(reported(&store), Some(CorruptPart::State));
}

#[test]
fn a_scrub_finds_corruption_in_files_that_only_the_snapshot_has() {
    let (directory, store) = filled(3);
    store.snapshot_builder().build().unwrap();
    let files = directory.path().join("snapshots/1");
    for path in [files.join("MANIFEST"), largest(&files, "MANIFEST-"), largest(&files, "OPTIONS")] {
        flip(&path, 20);
        let failure = finish(store.scrub()).unwrap_err();
        assert!(failure.part == CorruptPart::Snapshot && failure.error.is_corruption(), "{failure:?}");
        store.verify().unwrap();
        flip(&path, 20);
    }
}

#[test]
fn a_scrub_ignores_files_that_are_removed_meanwhile() {
    // Enough rows for several index and filter partitions.
    const ROWS: u64 = 20_000;
    let (directory, mut store) = filled(ROWS);
    store.snapshot_builder().build().unwrap();
    let started = |store: &StateStore| {
        let mut scrub = store.scrub();
        while scrub.advance(1).unwrap() == 0 {}
        scrub
    };
    let across_compaction = started(&store);
    let across_installation = started(&store);
    (0..ROWS / 2).for_each(|number| store.delete(Table::Messages, &number.to_be_bytes()));
    store.commit(b"applied").unwrap();
    reclaim_until(&store, u64::MAX, || store.current_snapshot().unwrap().stale_bytes() > 0);
    let snapshot = store.snapshot_builder().build().unwrap();
    assert!(!directory.path().join("snapshots/1").exists(), "a scrub does not pin the snapshot");
    finish(across_compaction).unwrap();
    store.install(&snapshot).unwrap();
    finish(across_installation).unwrap();
    assert!(finish(store.scrub()).unwrap() < 2 * snapshot.length(), "hard links are read once");
}
