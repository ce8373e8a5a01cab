//! Helpers for the log tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use dwell_storage::log::{GroupLogs, Log, LogEntry, LogError, LogOptions};
use futures::executor::block_on;

pub type Written = Result<(), LogError>;

/// Returns options with 64 KiB files, so that tests rotate files often.
pub fn small_files() -> LogOptions {
    LogOptions { file_bytes: 64 * 1024, purge_threshold_bytes: 256 * 1024, ..LogOptions::default() }
}

pub fn open(directory: &Path) -> Arc<Log> {
    Log::open(directory, LogOptions::default()).expect("log should open")
}

/// Creates an entry whose payload contains its group, term and index, padded to `length` bytes.
pub fn entry(group: u64, term: u64, index: u64, length: usize) -> LogEntry {
    let mut payload = format!("group {group} term {term} index {index} ").into_bytes();
    payload.resize(payload.len().max(length), b'.');
    LogEntry::new(index, Bytes::from(payload))
}

pub fn entries(group: u64, term: u64, range: std::ops::Range<u64>) -> Vec<LogEntry> {
    range.map(|index| entry(group, term, index, 100)).collect()
}

/// Returns a completion callback and a channel that receives its result.
pub fn waiter() -> (dwell_storage::log::Written, mpsc::Receiver<Written>) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

/// Appends entries without waiting for them to reach the disk.
pub fn append_queued(log: &Log, group: u64, entries: Vec<LogEntry>) -> mpsc::Receiver<Written> {
    let (written, wait) = waiter();
    block_on(log.append(group, entries, written)).expect("write should be queued");
    wait
}

pub fn append(log: &Log, group: u64, entries: Vec<LogEntry>) {
    append_queued(log, group, entries).recv().expect("callback should run").expect("write should succeed");
}

pub fn put(log: &Log, group: u64, key: &str, value: &str) {
    let (written, wait) = waiter();
    log.put(group, key.as_bytes(), Bytes::copy_from_slice(value.as_bytes()), written).expect("write should be queued");
    wait.recv().expect("callback should run").expect("write should succeed");
}

pub fn get(log: &Log, group: u64, key: &str) -> Option<String> {
    let value = log.get(group, key.as_bytes()).expect("group ID should be valid");
    value.map(|value| String::from_utf8(value.to_vec()).expect("value should be UTF-8"))
}

pub fn truncate(log: &Log, group: u64, index: u64) {
    let (written, wait) = waiter();
    log.truncate(group, index, written).expect("write should be queued");
    wait.recv().expect("callback should run").expect("write should succeed");
}

pub fn read(log: &Log, group: u64, range: std::ops::Range<u64>) -> Vec<LogEntry> {
    block_on(log.read(group, range, usize::MAX)).expect("read should succeed")
}

pub fn read_all(log: &Log, group: u64) -> Vec<LogEntry> {
    read(log, group, 0..u64::MAX)
}

pub fn last(log: &Log, group: u64) -> Option<u64> {
    log.extent(group).expect("group ID should be valid").last
}

pub fn purged(log: &Log, group: u64) -> Option<u64> {
    log.extent(group).expect("group ID should be valid").purged.map(|(index, _)| index)
}

/// Returns the `.raftlog` files in `directory`, oldest first.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    files_named(directory, ".raftlog")
}

pub fn files_named(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let names =
        fs::read_dir(directory).expect("directory should exist").map(|file| file.expect("file should exist").path());
    let mut names: Vec<_> = names.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
    names.sort();
    names
}

/// Returns the offset of the first occurrence of `needle` in a file.
pub fn position(file: &Path, needle: &[u8]) -> Option<usize> {
    let bytes = fs::read(file).expect("file should exist");
    bytes.windows(needle.len()).position(|window| window == needle)
}

pub fn flip(file: &Path, position: usize) {
    let mut bytes = fs::read(file).expect("file should exist");
    bytes[position] ^= 0x40;
    fs::write(file, bytes).expect("write should succeed");
}

/// Returns the sample count and sum of a histogram.
pub fn histogram(options: &LogOptions, name: &str) -> (u64, f64) {
    let metric = metric(options, name);
    (metric.get_histogram().get_sample_count(), metric.get_histogram().get_sample_sum())
}

pub fn gauge(options: &LogOptions, name: &str) -> f64 {
    metric(options, name).get_gauge().get_value()
}

fn metric(options: &LogOptions, name: &str) -> prometheus::proto::Metric {
    let families = options.registry.gather();
    families.iter().find(|family| family.name() == name).expect("metric should exist").get_metric()[0].clone()
}

/// The name of the sync marker file, which records the last synced batch.
pub const MARK: &str = "DURABLE";

/// Copies the files of a closed log to a temporary directory.
pub fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.path().join(file.file_name())).unwrap();
    }
    to
}
