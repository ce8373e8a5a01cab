//! Tests the handling of torn writes and corrupt log files.

use std::fs;
use std::path::{Path, PathBuf};

use dwell_storage::log::{GroupLogs, Log, LogError, LogOptions};
use futures::executor::block_on;

use crate::support::*;

/// Writes a log with ten single-entry records. Returns the log file's path, the record boundaries, and the contents of
/// the sync marker file at each boundary.
fn ten_records(directory: &Path) -> (PathBuf, Vec<usize>, Vec<Vec<u8>>) {
    let log = open(directory);
    put(&log, 1, "vote", "first");
    let length = || fs::metadata(&files(directory)[0]).unwrap().len();
    let mark = || fs::read(directory.join(MARK)).unwrap();
    drop(log);
    let mut ends = vec![length() as usize];
    let mut marks = vec![mark()];
    for index in 0..10 {
        let log = open(directory);
        append(&log, 1, vec![entry(1, 1, index, 200)]);
        // Close the log to trim the preallocated space, so that the file ends at its last record.
        drop(log);
        ends.push(length() as usize);
        marks.push(mark());
    }
    (files(directory).remove(0), ends, marks)
}

#[test]
fn a_torn_tail_loses_only_the_torn_record() {
    let directory = tempfile::tempdir().unwrap();
    let (file, ends, marks) = ten_records(directory.path());
    for (index, record) in ends.windows(2).enumerate().skip(7) {
        for length in [record[0] + 1, record[0] + 16, (record[0] + record[1]) / 2, record[1] - 1] {
            let torn = copy(directory.path());
            let torn_file = torn.path().join(file.file_name().unwrap());
            fs::OpenOptions::new().write(true).open(&torn_file).unwrap().set_len(length as u64).unwrap();
            // Restore the older sync marker file to simulate a crash before the record was synced.
            fs::write(torn.path().join(MARK), &marks[index]).unwrap();
            let log = open(torn.path());
            let expected: Vec<_> = (0..index as u64).map(|index| entry(1, 1, index, 200)).collect();
            assert_eq!(read_all(&log, 1), expected, "record {index} cut at {length}");
            assert_eq!(get(&log, 1, "vote").as_deref(), Some("first"));
            append(&log, 1, vec![entry(1, 2, index as u64, 200)]);
            drop(log);
            assert_eq!(last(&open(torn.path()), 1), Some(index as u64));
        }
    }
}

#[test]
fn garbage_after_the_last_record_is_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let (file, _, _) = ten_records(directory.path());
    let noise: Vec<u8> = (0..50_000_u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    // Try three kinds of garbage: zeros from `fallocate`, random bytes, and stale data from a recycled file.
    for garbage in [vec![0; 100_000], noise, fs::read(&file).unwrap()[69..120].to_vec()] {
        let torn = copy(directory.path());
        let torn_file = torn.path().join(file.file_name().unwrap());
        let bytes = [fs::read(&torn_file).unwrap(), garbage].concat();
        fs::write(&torn_file, bytes).unwrap();
        let log = open(torn.path());
        assert_eq!(read_all(&log, 1).len(), 10);
        append(&log, 1, vec![entry(1, 2, 10, 200)]);
        drop(log);
        assert_eq!(read_all(&open(torn.path()), 1).len(), 11);
    }
}

#[test]
fn a_byte_flipped_anywhere_before_the_last_record_is_never_served() {
    let directory = tempfile::tempdir().unwrap();
    let (file, ends, _) = ten_records(directory.path());
    let mut on_open = 0;
    let mut on_read = 0;
    for position in (0..ends[9]).step_by(3) {
        let corrupt = copy(directory.path());
        flip(&corrupt.path().join(file.file_name().unwrap()), position);
        let log = match Log::open(corrupt.path(), LogOptions::default()) {
            Err(LogError::Corrupt(_)) => {
                on_open += 1;
                continue;
            }
            Err(error) => panic!("byte {position}: {error}"),
            Ok(log) => log,
        };
        // The log opened successfully, so the corrupt byte must be inside an entry.
        assert_eq!(last(&log, 1), Some(9), "byte {position}: the log must not be truncated");
        for index in 0..10 {
            match block_on(log.read(1, index..index + 1, usize::MAX)) {
                Ok(read) => assert_eq!(read, vec![entry(1, 1, index, 200)], "byte {position}"),
                Err(LogError::Corrupt(_)) => on_read += 1,
                Err(error) => panic!("byte {position}: {error}"),
            }
        }
    }
    assert!(on_open > 100 && on_read > 500, "{on_open} found when opened, {on_read} when read");
}

#[test]
fn corruption_in_an_older_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 10_000)]));
    drop(log);
    let oldest = &files(directory.path())[0];
    assert!(files(directory.path()).len() > 3);
    // Corrupt the record footer, which contains the key `stamp`.
    flip(oldest, position(oldest, b"stamp").unwrap());
    assert!(matches!(Log::open(directory.path(), small_files()), Err(LogError::Corrupt(_))));
}

#[test]
fn a_corrupt_last_entry_of_an_older_file_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 10_000)]));
    drop(log);
    let oldest = &files(directory.path())[0];
    let last = (0..40).rev().find_map(|index| position(oldest, format!("index {index} ").as_bytes()));
    flip(oldest, last.unwrap());
    let refused = Log::open(directory.path(), small_files()).err();
    assert!(matches!(refused, Some(LogError::Corrupt(_))), "{refused:?}");
}

#[test]
fn a_byte_flipped_in_the_header_of_any_file_is_refused() {
    const HEADER_BYTES: usize = 69;
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 10_000)]));
    drop(log);
    // Skip the newest file if it has no records, because corruption in its header would look like a torn write.
    for file in files(directory.path()).iter().filter(|file| position(file, b"stamp").is_some()) {
        for position in 0..HEADER_BYTES {
            flip(file, position);
            let refused = Log::open(directory.path(), small_files()).err();
            assert!(matches!(refused, Some(LogError::Corrupt(_))), "{file:?}, byte {position}: {refused:?}");
            flip(file, position);
        }
    }
}

#[test]
fn a_missing_log_file_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 10_000)]));
    log.purge(1, 1, bytes::Bytes::new()).unwrap();
    append(&log, 1, vec![entry(1, 1, 40, 10_000)]);
    drop(log);
    fs::remove_file(&files(directory.path())[2]).unwrap();
    assert!(matches!(Log::open(directory.path(), small_files()), Err(LogError::Corrupt(_))));
}

#[test]
fn corruption_found_while_old_files_are_rewritten_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let options = small_files();
    let log = Log::open(directory.path(), options.clone()).unwrap();
    append(&log, 2, entries(2, 1, 0..1));
    let file = files(directory.path()).remove(0);
    flip(&file, position(&file, b"group 2 term 1").unwrap());
    // Append and purge entries in another Raft group, until log cleanup tries to move the corrupt entry out of the
    // oldest file.
    for index in (0..10_000).take_while(|_| log.failure().is_none()) {
        let (written, wait) = waiter();
        let _ = futures::executor::block_on(log.append(1, vec![entry(1, 1, index, 32 << 10)], written));
        let _ = (wait.recv(), log.purge(1, index, Default::default()));
    }
    assert!(options.corruption.corruption().is_some(), "{:?}", log.failure());
}
