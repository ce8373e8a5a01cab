//! Tests that a log is rejected if synced writes are missing, but accepted if the only damage is a torn final write.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dwell_storage::log::{GroupLogs, Log, LogError, LogOptions, read_votes};
use dwell_test_support::stores::{file_contents, reseal_directory};

use crate::support::*;

/// Writes a log with `count` single-entry records. Returns its file and the end offset of each record.
fn written(directory: &Path, count: u64) -> (PathBuf, Vec<usize>) {
    let mut ends = Vec::new();
    for index in 0..count {
        let log = open(directory);
        append(&log, 1, vec![entry(1, 1, index, 200)]);
        // Close the log first. While it is open, the file length includes preallocated space.
        drop(log);
        ends.push(fs::metadata(&files(directory)[0]).unwrap().len() as usize);
    }
    (files(directory).remove(0), ends)
}

fn is_refused(directory: &Path) -> bool {
    match Log::open(directory, LogOptions::default()) {
        Err(LogError::Corrupt(_)) => true,
        Err(error) => panic!("{error}"),
        Ok(_) => false,
    }
}

#[test]
fn a_corrupt_last_synced_record_is_neither_served_nor_silently_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let (file, ends) = written(directory.path(), 5);
    let mut on_open = 0;
    for position in ends[3]..ends[4] {
        let corrupt = copy(directory.path());
        flip(&corrupt.path().join(file.file_name().unwrap()), position);
        match Log::open(corrupt.path(), LogOptions::default()) {
            Err(LogError::Corrupt(_)) => {
                on_open += 1;
                // Opening the log a second time must also fail, even though raft-engine has now truncated the record.
                assert!(is_refused(corrupt.path()), "byte {position}, opened again");
            }
            Err(error) => panic!("byte {position}: {error}"),
            // If the log opens, the flipped byte was in an unused field, so all entries must be intact.
            Ok(log) => assert_eq!(read_all(&log, 1), entries(1, 1, 0..5), "byte {position}"),
        }
    }
    assert!(on_open > 250, "only {on_open} flipped bytes were detected on open");
}

#[test]
fn a_last_file_that_is_short_or_missing_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (file, ends) = written(directory.path(), 5);
    for length in [0, 1, 100, ends[0], ends[3], ends[3] + 1, ends[4] - 1] {
        let corrupt = copy(directory.path());
        let path = corrupt.path().join(file.file_name().unwrap());
        fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(length as u64).unwrap();
        assert!(is_refused(corrupt.path()), "cut at {length}");
    }
    let corrupt = copy(directory.path());
    fs::remove_file(corrupt.path().join(file.file_name().unwrap())).unwrap();
    assert!(is_refused(corrupt.path()));
}

#[test]
fn a_multi_file_log_without_its_last_file_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 10_000)]));
    drop(log);
    fs::remove_file(files(directory.path()).pop().unwrap()).unwrap();
    assert!(matches!(Log::open(directory.path(), small_files()), Err(LogError::Corrupt(_))));
}

#[test]
fn an_unsynced_tail_is_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let (file, ends) = written(directory.path(), 5);
    // Copy the sync marker file before the last batch is written. The stale copy simulates a crash between a write and
    // its sync.
    let before = copy(directory.path());
    let log = open(directory.path());
    append(&log, 1, vec![entry(1, 1, 5, 200)]);
    drop(log);
    let whole = fs::read(&file).unwrap();
    for length in [ends[4] + 1, ends[4] + 16, ends[4] + 100, whole.len() - 1] {
        let torn = copy(directory.path());
        fs::copy(before.path().join(MARK), torn.path().join(MARK)).unwrap();
        fs::write(torn.path().join(file.file_name().unwrap()), &whole[..length]).unwrap();
        assert_eq!(last(&open(torn.path()), 1), Some(4), "cut at {length}");
    }
}

#[test]
fn a_stale_sync_marker_after_a_power_failure_is_harmless() {
    let directory = tempfile::tempdir().unwrap();
    written(directory.path(), 2);
    let mark = fs::read(directory.path().join(MARK)).unwrap();
    let log = open(directory.path());
    append(&log, 1, entries(1, 1, 2..5));
    append(&log, 1, entries(1, 1, 5..6));
    drop(log);
    fs::write(directory.path().join(MARK), mark).unwrap();
    let log = open(directory.path());
    assert_eq!(last(&log, 1), Some(5));
    append(&log, 1, entries(1, 1, 6..7));
    drop(log);
    // A new write updates the sync marker file, so log truncation can be detected again.
    let file = files(directory.path()).remove(0);
    let length = fs::metadata(&files(directory.path())[0]).unwrap().len();
    fs::OpenOptions::new().write(true).open(&file).unwrap().set_len(length - 1).unwrap();
    assert!(is_refused(directory.path()));
}

#[test]
fn truncations_and_purges_leave_a_log_that_opens_again() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    append(&log, 1, entries(1, 1, 0..20));
    append(&log, 2, entries(2, 1, 0..3));
    truncate(&log, 1, 10);
    drop(log);
    let log = open(directory.path());
    assert_eq!(last(&log, 1), Some(9));
    append(&log, 1, entries(1, 2, 10..12));
    log.purge(1, 30, Bytes::new()).unwrap();
    put(&log, 1, "key", "value");
    drop(log);
    let log = open(directory.path());
    assert_eq!((last(&log, 1), purged(&log, 1), last(&log, 2)), (None, Some(30), Some(2)));
    append(&log, 1, entries(1, 3, 31..33));
    drop(log);
    assert_eq!(last(&open(directory.path()), 1), Some(32));
}

#[test]
fn a_lost_truncation_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let (file, _) = written(directory.path(), 5);
    let log = open(directory.path());
    truncate(&log, 1, 2);
    drop(log);
    let length = fs::metadata(&file).unwrap().len();
    fs::OpenOptions::new().write(true).open(&file).unwrap().set_len(length - 1).unwrap();
    assert!(is_refused(directory.path()));
}

#[test]
fn a_missing_marker_is_corruption() {
    let directory = tempfile::tempdir().unwrap();
    written(directory.path(), 2);
    fs::remove_file(directory.path().join(MARK)).unwrap();
    assert!(is_refused(directory.path()));
}

#[test]
fn a_log_of_an_older_format_is_refused_and_left_untouched() {
    let directory = tempfile::tempdir().unwrap();
    written(directory.path(), 2);
    reseal_directory(directory.path(), 2);
    let before = file_contents(directory.path());
    let refused = Log::open(directory.path(), LogOptions::default());
    assert!(matches!(refused, Err(LogError::Unsupported(error)) if error.found == 2));
    assert!(file_contents(directory.path()) == before);
}

#[test]
fn a_vote_is_kept_outside_of_the_log() {
    let root = tempfile::tempdir().unwrap();
    let log_directory = root.path().join("log");
    let votes = root.path().join("votes");
    let options = || LogOptions { votes_directory: Some(votes.clone()), ..LogOptions::default() };
    let log = Log::open(&log_directory, options()).unwrap();
    for vote in ["first", "second"] {
        let (done, wait) = waiter();
        log.put_vote(1, b"vote", Bytes::from_static(vote.as_bytes()), done).unwrap();
        wait.recv().unwrap().unwrap();
        assert_eq!(get(&log, 1, "vote").as_deref(), Some(vote));
        assert_eq!(read_votes(&votes, 1).unwrap(), [vote, vote]);
    }
    drop(log);
    fs::remove_dir_all(&log_directory).unwrap();
    let log = Log::open(&log_directory, options()).unwrap();
    assert_eq!(log.vote_copies(1).unwrap().unwrap(), ["second", "second"]);
    assert_eq!(get(&log, 1, "vote"), None);
}
