//! Compares the state store with a sorted map under random writes, commits, flushes, restarts and crashes.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use dwell_machine::{RowKey, Store, StoreRead, Table, Value};
use dwell_storage::state::StateStore;
use dwell_test_support::stores::{copy_directory, rows};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::support::open;

#[derive(Debug, Clone)]
enum Step {
    Put {
        table: Table,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    Delete {
        table: Table,
        key: Vec<u8>,
    },
    /// Puts or deletes the rows with these numbers as keys.
    Run {
        table: Table,
        numbers: Range<u16>,
        is_put: bool,
    },
    Scan {
        table: Table,
        from: Vec<u8>,
        to: Vec<u8>,
        limit: usize,
    },
    Commit,
    Flush,
    Restart,
    Crash,
}

fn tables() -> impl Strategy<Value = Table> {
    prop::sample::select(vec![Table::Queues, Table::Leases, Table::Messages, Table::Ready, Table::Timers])
}

/// Generates keys from a small set, so that operations often use the same key. The keys vary in length, and one is too
/// long for the store's stack-allocated key buffer.
fn keys() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => prop::collection::vec(prop::sample::select(vec![0_u8, 1, 0xff]), 0..3),
        1 => Just(vec![1; 200]),
    ]
}

/// Generates values, some of them large enough to be stored in blob files.
fn values() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![6 => prop::collection::vec(any::<u8>(), 0..4), 1 => any::<u8>().prop_map(|byte| vec![byte; 5000])]
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (tables(), keys(), values()).prop_map(|(table, key, value)| Step::Put { table, key, value }),
        8 => (tables(), keys()).prop_map(|(table, key)| Step::Delete { table, key }),
        6 => (tables(), keys(), keys(), 0_usize..5)
            .prop_map(|(table, from, to, limit)| Step::Scan { table, from, to, limit }),
        6 => Just(Step::Commit),
        2 => Just(Step::Flush),
        1 => Just(Step::Restart),
        1 => Just(Step::Crash),
    ]
}

/// Generates steps that leave long runs of deleted rows, write into them, and scan across them.
fn steps_with_runs() -> impl Strategy<Value = Step> {
    let table = || prop::sample::select(vec![Table::Timers, Table::Leases]);
    let key = || (0_u16..3000).prop_map(|number| number.to_be_bytes().to_vec());
    let length = prop_oneof![1_u16..4, 60_u16..200, 1000_u16..1500];
    let limit = prop_oneof![1_usize..4, Just(usize::MAX)];
    prop_oneof![
        10 => (table(), 0_u16..1500, length, any::<bool>())
            .prop_map(|(table, first, length, is_put)| Step::Run { table, numbers: first..first + length, is_put }),
        10 => (table(), key(), key(), limit).prop_map(|(table, one, other, limit)| {
            Step::Scan { table, from: one.clone().min(other.clone()), to: one.max(other), limit }
        }),
        4 => Just(Step::Commit),
        2 => Just(Step::Flush),
    ]
}

type Model = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// A store and the model of its expected contents.
struct Pair {
    store: StateStore,
    model: Model,
    /// The expected contents after each commit. Each commit stores its index in this list as the applied log position.
    commits: Vec<Model>,
    /// The data directory. It is declared last so that it is removed after the store is closed.
    directory: TempDir,
}

impl Pair {
    fn new() -> Pair {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path());
        Pair { store, model: Model::new(), commits: vec![Model::new()], directory }
    }

    fn run(mut self, step: Step) -> Pair {
        match step {
            Step::Put { table, key, value } => {
                if table.is_written_once() && self.model.contains_key(&(table, key.clone())) {
                    self.store.delete(table, &key);
                }
                self.store.put(table, &key, Bytes::from(value.clone()));
                self.model.insert((table, key), value);
            }
            Step::Delete { table, key } => {
                self.store.delete(table, &key);
                self.model.remove(&(table, key));
            }
            Step::Run { table, numbers, is_put } => {
                let value = vec![self.commits.len() as u8];
                for key in numbers.map(|number| number.to_be_bytes().to_vec()) {
                    if is_put {
                        self = self.run(Step::Put { table, key, value: value.clone() });
                    } else if self.model.contains_key(&(table, key.clone())) {
                        self = self.run(Step::Delete { table, key });
                    }
                }
            }
            Step::Scan { table, from, to, limit } => self.check_scan(table, &from, &to, limit),
            Step::Commit => {
                self.check_rows();
                self.commit();
                self.check_rows();
            }
            Step::Flush => {
                self.store.flush().unwrap();
                self.check_rows();
            }
            Step::Restart => return self.restart(),
            Step::Crash => return self.crash(),
        }
        self
    }

    fn commit(&mut self) {
        self.store.commit(&self.commits.len().to_be_bytes()).unwrap();
        self.commits.push(self.model.clone());
    }

    /// Closes the store cleanly and reopens it. Every commit must survive the restart.
    fn restart(self) -> Pair {
        let Pair { directory, store, commits, .. } = self;
        drop(store);
        let store = open(directory.path());
        let model = commits.last().unwrap().clone();
        let pair = Pair { store, model, commits, directory };
        assert_eq!(pair.position(), pair.commits.len() - 1);
        pair.check_rows();
        pair
    }

    /// Simulates a crash, and checks that the recovered data matches the model at the recovered log position.
    fn crash(mut self) -> Pair {
        let directory = tempfile::tempdir().unwrap();
        copy_directory(self.directory.path(), directory.path());
        let store = open(directory.path());
        let mut pair = Pair { store, model: Model::new(), commits: Vec::new(), directory };
        let position = pair.position();
        self.commits.truncate(position + 1);
        pair.model = self.commits.last().unwrap().clone();
        pair.commits = std::mem::take(&mut self.commits);
        assert_eq!(pair.commits.len(), position + 1);
        pair.check_rows();
        pair
    }

    fn position(&self) -> usize {
        let applied = self.store.applied().unwrap();
        applied.map_or(0, |applied| usize::from_be_bytes(applied[..].try_into().unwrap()))
    }

    fn check_scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) {
        let expected: Vec<_> = self
            .model
            .iter()
            .filter(|((of, key), _)| *of == table && from <= &key[..] && &key[..] < to)
            .map(|((_, key), value)| (RowKey::from(&key[..]), Value::from(Bytes::from(value.clone()))))
            .take(limit)
            .collect();
        assert_eq!(self.store.scan(table, from, to, limit).unwrap(), expected);
    }

    fn check_rows(&self) {
        let expected: Vec<_> = self
            .model
            .iter()
            .map(|((table, key), value)| (*table, Bytes::from(key.clone()), Bytes::from(value.clone())))
            .collect();
        assert_eq!(rows(&self.store), expected);
        for ((table, key), value) in &self.model {
            assert_eq!(self.store.get(*table, key).unwrap().unwrap().encode(), value[..]);
        }
    }
}

/// Returns the number of test cases. The default is low, because every case opens databases and waits for the disk.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(16)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_state_is_a_sorted_map_through_commits_flushes_restarts_and_crashes(
        steps in prop::collection::vec(steps(), 1..120)
    ) {
        let mut pair = Pair::new();
        for step in steps {
            pair = pair.run(step);
        }
        pair.commit();
        let committed = rows(&pair.store.reader());
        prop_assert_eq!(committed, rows(&pair.store));
        pair.restart();
    }

    #[test]
    fn scans_across_runs_of_deleted_rows_miss_no_row(steps in prop::collection::vec(steps_with_runs(), 40..80)) {
        let mut pair = Pair::new();
        for table in [Table::Timers, Table::Leases] {
            pair = pair.run(Step::Run { table, numbers: 0..2000, is_put: true });
        }
        for step in [Step::Commit, Step::Flush].into_iter().chain(steps) {
            pair = pair.run(step);
        }
    }
}
