//! Tests recovery after the process is killed during a RocksDB background flush.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::state::{StateOptions, StateResources, StateStore};

/// The environment variable that passes the state directory to the child process.
const WRITER_DIRECTORY: &str = "DWELL_TEST_WRITER_DIRECTORY";
/// The number of commits before the child process is killed. This is enough to fill the memtables several times.
const STEPS: u64 = 10_000;

/// Opens a store with small memtables, so that it flushes often.
fn open(directory: &Path) -> StateStore {
    let options = StateOptions { memory_bytes: 8 << 20, ..StateOptions::default() };
    StateStore::open(directory, &StateResources::new(options).unwrap()).unwrap()
}

/// Writes to every column family and commits at log position `step`. Most of the data is written to the messages column
/// family.
fn commit_step(store: &mut StateStore, step: u64) {
    let key = step.to_be_bytes();
    let mut body: Vec<u8> = (0..3000).map(|position| (position * step % 251) as u8).collect();
    body.extend_from_slice(&key);
    store.put(Table::Queues, b"last", Bytes::copy_from_slice(&key));
    store.put(Table::Messages, &key, Bytes::from(body));
    store.put(Table::Ready, &key, Bytes::from_static(b"ticket"));
    if let Some(consumed) = step.checked_sub(5) {
        store.delete(Table::Ready, &consumed.to_be_bytes());
    }
    store.commit(&key).unwrap();
}

fn keys(store: &StateStore, table: Table) -> Vec<u64> {
    let rows = store.scan(table, &[], &[0xff; 9], usize::MAX).unwrap();
    rows.into_iter().map(|(key, _)| u64::from_be_bytes(key[..].try_into().unwrap())).collect()
}

/// Runs the child process's write loop. Does nothing when run as an ordinary test.
#[test]
fn writer() {
    let Some(directory) = std::env::var_os(WRITER_DIRECTORY) else { return };
    let mut store = open(Path::new(&directory));
    for step in 1..u64::MAX {
        commit_step(&mut store, step);
        println!("\nstep {step}");
    }
}

#[test]
fn a_kill_leaves_all_column_families_at_the_position_of_the_last_flush() {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "kill::writer", "--nocapture"])
        .env(WRITER_DIRECTORY, directory.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let output = BufReader::new(writer.stdout.take().unwrap());
    let done = output.lines().any(|line| line.unwrap() == format!("step {STEPS}"));
    writer.kill().unwrap();
    writer.wait().unwrap();
    assert!(done, "the writer exited early");

    let mut store = open(directory.path());
    let applied = store.applied().unwrap().expect("at least one commit should have been flushed");
    let position = u64::from_be_bytes(applied[..].try_into().unwrap());
    assert!(position > STEPS / 2, "{position}");
    assert_eq!(store.get(Table::Queues, b"last").unwrap().unwrap().encode(), applied);
    assert_eq!(keys(&store, Table::Messages), (1..=position).collect::<Vec<_>>());
    assert_eq!(keys(&store, Table::Ready), (position - 4..=position).collect::<Vec<_>>());

    // The recovered store must accept further commits.
    commit_step(&mut store, position + 1);
    assert_eq!(keys(&store, Table::Ready), (position - 3..=position + 1).collect::<Vec<_>>());
}
