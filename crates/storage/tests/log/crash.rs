//! Simulates crashes by copying a log's files during writes and opening the copy.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, thread};

use bytes::Bytes;
use dwell_storage::log::{GroupLogs, Log, LogEntry, LogOptions};
use futures::executor::block_on;

use crate::support::*;

const ROUNDS: usize = 25;
const APPENDS_PER_ROUND: usize = 60;
const TERM_ENTRIES: u64 = 100;

/// The entry count and the vote that the log has acknowledged as durable.
#[derive(Default)]
struct Acknowledged {
    entries: AtomicU64,
    vote: AtomicU64,
}

/// Simulates a crash by copying the log files, oldest first, while the log is in use. If a file is deleted before it
/// can be copied, it is safe to skip, because the newer files no longer depend on it.
fn copy_while_written(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    // Copy the sync marker before listing the log files, so that it cannot refer to a write in a newer file.
    for name in ["IDENTITY", MARK] {
        copy_if_exists(&from.join(name), to);
    }
    // List the `.rewrite` files only after copying the `.raftlog` files. Otherwise, the copy could miss entries that
    // raft-engine moves to a `.rewrite` file before deleting the original file.
    for file in files(from) {
        copy_if_exists(&file, to);
    }
    for file in files_named(from, ".rewrite") {
        copy_if_exists(&file, to);
    }
}

fn copy_if_exists(file: &Path, to: &Path) {
    // The log may recycle this file at any time. Read it in one call to avoid getting a mix of old and new contents.
    if let Ok(bytes) = fs::read(file) {
        fs::write(to.join(file.file_name().unwrap()), bytes).unwrap();
    }
}

fn term(index: u64) -> u64 {
    index / TERM_ENTRIES
}

/// Enqueues one round of writes starting at `index`, without waiting for the disk. Returns the next index.
fn write_round(log: &Log, acknowledged: &Arc<Acknowledged>, mut index: u64) -> u64 {
    for _ in 0..APPENDS_PER_ROUND {
        let count = 1 + index % 4;
        // Write a vote before the entries of each new term.
        if index == 0 || term(index - 1) < term(index + count - 1) {
            let vote = term(index + count - 1);
            let acknowledged = acknowledged.clone();
            let written = Box::new(move |result: Written| {
                result.unwrap();
                acknowledged.vote.store(vote, Ordering::SeqCst);
            });
            log.put(1, b"vote", Bytes::from(vote.to_string()), written).unwrap();
        }
        let length = (index * 31 % 1_501) as usize;
        let batch: Vec<LogEntry> = (index..index + count).map(|at| entry(1, term(at), at, length)).collect();
        index += count;
        let acknowledged = acknowledged.clone();
        let written = Box::new(move |result: Written| {
            result.unwrap();
            acknowledged.entries.store(index, Ordering::SeqCst);
        });
        block_on(log.append(1, batch, written)).unwrap();
    }
    index
}

fn check_copy(copy: &Path, options: LogOptions, entries_min: u64, vote_min: u64) {
    let log = Log::open(copy, options).unwrap();
    let read = read_all(&log, 1);
    assert!(read.len() as u64 >= entries_min, "got {} entries, expected at least {entries_min}", read.len());
    for (index, read) in read.iter().enumerate() {
        let expected = format!("group 1 term {} index {index} ", term(index as u64));
        assert!(read.payload().starts_with(expected.as_bytes()), "entry {index}");
    }
    let vote: u64 = get(&log, 1, "vote").map_or(0, |vote| vote.parse().unwrap());
    assert!(vote >= vote_min, "got vote {vote}, expected at least {vote_min}");
    if let Some(last) = read.last() {
        assert!(vote >= term(last.index()), "the vote must be written before the entries of its term");
    }
    append(&log, 1, entries(1, 9, read.len() as u64..read.len() as u64 + 1));
}

#[test]
fn acknowledged_writes_survive_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let original = directory.path().join("original");
    let copy = directory.path().join("copy");
    let options = || LogOptions { registry: Default::default(), ..small_files() };
    let log = Log::open(&original, options()).unwrap();
    let acknowledged = Arc::new(Acknowledged::default());
    let mut index = 0;
    for _ in 0..ROUNDS {
        let before = index;
        let (entries_min, vote_min) = thread::scope(|scope| {
            let writer = scope.spawn(|| write_round(&log, &acknowledged, before));
            // Wait until the round's writes are in progress.
            while acknowledged.entries.load(Ordering::SeqCst) <= before {
                thread::yield_now();
            }
            let minimums = (acknowledged.entries.load(Ordering::SeqCst), acknowledged.vote.load(Ordering::SeqCst));
            copy_while_written(&original, &copy);
            index = writer.join().unwrap();
            minimums
        });
        check_copy(&copy, options(), entries_min, vote_min);
        fs::remove_dir_all(&copy).unwrap();
    }
    assert!(files(&original).len() > 10, "the copies should span many files");
}
