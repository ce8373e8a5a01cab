//! Counts the reads and disk space of messages that have random IDs and are due over a month. Nothing is timed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_machine::*;
use dwell_storage::state::{StateOptions, StateResources, StateStore};
use dwell_test_support::golden::hex;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use tempfile::TempDir;

use crate::support::incompressible;

const NOW_MS: u64 = 1_800_000_000_000;
const MONTH_MS: u64 = 30 * 24 * 3_600_000;
const BATCH: u64 = 100;

/// A store that counts its lookups and scans.
struct ObservedStore {
    store: StateStore,
    reads: RefCell<BTreeMap<Table, u64>>,
    /// Whether to store the rows of the ID index without their values, for comparison.
    empties_id_rows: bool,
}

impl StoreRead for ObservedStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        *self.reads.borrow_mut().entry(table).or_default() += 1;
        self.store.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        *self.reads.borrow_mut().entry(table).or_default() += 1;
        self.store.scan(table, from, to, limit)
    }
}

impl Store for ObservedStore {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        if self.empties_id_rows && table == Table::MessageIds {
            self.store.put(table, key, Bytes::new());
        } else {
            self.store.put(table, key, value);
        }
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.store.insert(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.store.delete(table, key);
    }
}

struct Backlog {
    machine: Machine,
    store: ObservedStore,
    directory: TempDir,
}

impl Backlog {
    fn new(options: StateOptions) -> Backlog {
        let directory = tempfile::tempdir().unwrap();
        let store = open(&directory, options);
        let machine = Machine::open(&store).unwrap();
        let mut backlog = Backlog { machine, store, directory };
        backlog.apply(Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..DeclareQueue::default() }));
        backlog
    }

    /// Reopens the store, which empties the block cache. The machine keeps its own caches, as on a running node.
    fn with_options(self, options: StateOptions) -> Backlog {
        let Backlog { machine, store, directory } = self;
        store.store.flush().unwrap();
        drop(store);
        Backlog { machine, store: open(&directory, options), directory }
    }

    fn apply(&mut self, command: Command) -> Reply {
        let mut applied = self.machine.apply(&mut self.store, NOW_MS, vec![command]).unwrap();
        self.store.store.commit(b"applied").unwrap();
        applied.replies.remove(0)
    }

    /// Publishes messages, and flushes them to files.
    fn fill(&mut self, numbers: Range<u64>) {
        for first in numbers.step_by(BATCH as usize) {
            let messages = (first..first + BATCH).map(message).collect();
            self.apply(Command::Publish(Publish { messages, producer: None }));
        }
        self.store.store.flush().unwrap();
    }

    fn mutate(&mut self, number: u64, mutation: Mutation) {
        let command =
            MutateById { queue: "q".into(), message_id: id(number), mutation: Some(mutation), ..MutateById::default() };
        let reply = self.apply(Command::MutateById(command));
        let Reply::Mutated { outcomes, .. } = reply else { panic!("unexpected reply: {reply:?}") };
        assert!(matches!(outcomes[..], [(_, MutationOutcome::Done)]), "{outcomes:?}");
    }

    /// Returns the table of each read since the last call.
    fn take_reads(&self) -> Vec<Table> {
        let reads = self.store.reads.take().into_iter();
        reads.flat_map(|(table, count)| std::iter::repeat_n(table, count as usize)).collect()
    }

    /// Recalls one in every `step` messages, and returns the average number of blocks that a recall read from files.
    fn file_reads_per_recall(&mut self, numbers: Range<u64>, step: usize) -> f64 {
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();

        let recalled: Vec<u64> = numbers.step_by(step).collect();
        for &number in &recalled {
            self.mutate(number, Mutation::Recall(Recall {}));
        }
        counters.metric(PerfMetric::BlockReadCount) as f64 / recalled.len() as f64
    }

    fn disk_bytes(&self) -> u64 {
        let snapshot = self.store.store.snapshot_builder().build().unwrap();
        snapshot.files().iter().map(|file| file.length).sum()
    }
}

fn open(directory: &TempDir, options: StateOptions) -> ObservedStore {
    let store = StateStore::open(directory.path(), &StateResources::new(options).unwrap()).unwrap();
    ObservedStore { store, reads: RefCell::default(), empties_id_rows: false }
}

/// Returns options with which the files do not depend on timing.
fn without_compaction() -> StateOptions {
    StateOptions { compacts: false, ..StateOptions::default() }
}

fn id(number: u64) -> String {
    hex(&incompressible(2 * number, 16))
}

fn message(number: u64) -> PublishMessage {
    let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8;
    let body = incompressible(2 * number + 1, 100).into();
    PublishMessage {
        routing_key: "q".into(),
        content: Content { body, message_id: id(number), ..Content::default() },
        delay_ms: 1 + scattered % MONTH_MS,
        ..PublishMessage::default()
    }
}

#[test]
fn a_publish_rarely_reads_the_store_and_a_recall_reads_at_most_four_blocks() {
    // A seek reads one block in each sorted run. With compaction, that is the number of levels.
    let mut backlog = Backlog::new(without_compaction());
    backlog.fill(0..40_000);
    backlog.take_reads();
    backlog.fill(40_000..60_000);
    let reads_per_publish = backlog.take_reads().len() as f64 / 20_000.0;
    assert!(reads_per_publish <= 0.05, "{reads_per_publish} store reads per publish");

    let mut backlog = backlog.with_options(StateOptions { memory_bytes: 1 << 20, ..without_compaction() });
    let file_reads = backlog.file_reads_per_recall(0..60_000, 101);
    assert!((2.0..=4.0).contains(&file_reads), "{file_reads} file reads per recall");
}

#[test]
fn an_operation_by_id_reads_only_the_rows_that_it_needs() {
    let mut backlog = Backlog::new(without_compaction());
    backlog.fill(0..BATCH);
    let take_reads = |backlog: &Backlog| {
        // In so small a backlog, a new due time falls into a new page of counts.
        backlog.take_reads().into_iter().filter(|table| *table != Table::DueCounts).collect::<Vec<_>>()
    };
    take_reads(&backlog);

    backlog.mutate(1, Mutation::Recall(Recall {}));
    assert_eq!(take_reads(&backlog), [Table::Due, Table::MessageIds]);

    backlog.mutate(2, Mutation::Reschedule(Reschedule { delay_ms: 1000, due_at_ms: 0 }));
    assert_eq!(take_reads(&backlog), [Table::Due, Table::MessageIds]);

    let found = backlog.machine.messages_by_id(&backlog.store, "q", &id(3), 0).unwrap().unwrap();
    assert_eq!(found.messages.len(), 1);
    assert_eq!(take_reads(&backlog), [Table::Messages, Table::Due, Table::MessageIds]);

    // Only a message that has a conflict action of its own can be replaced without reading its record.
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 });
    let replace = Publish { messages: vec![PublishMessage { on_conflict, ..message(4) }], producer: None };
    backlog.apply(Command::Publish(replace.clone()));
    assert_eq!(take_reads(&backlog), [Table::Messages, Table::Due, Table::MessageIds]);
    backlog.apply(Command::Publish(replace));
    assert_eq!(take_reads(&backlog), [Table::Due, Table::MessageIds]);
}

#[test]
fn the_value_in_the_id_index_takes_at_most_28_bytes_on_disk() {
    const MESSAGES: u64 = 5000;
    let [with_values, without_values] = [false, true].map(|empties_id_rows| {
        let mut backlog = Backlog::new(without_compaction());
        backlog.store.empties_id_rows = empties_id_rows;
        backlog.fill(0..MESSAGES);
        backlog.disk_bytes() / MESSAGES
    });
    assert!(with_values <= without_values + 28, "{with_values} bytes instead of {without_values}");
}

mod slow {
    mod deep {
        use super::super::*;

        const MESSAGES: u64 = 2_500_000;

        #[test]
        fn a_recall_among_millions_of_messages_reads_at_most_four_blocks() {
            let mut backlog = Backlog::new(StateOptions::default());
            backlog.fill(0..MESSAGES);
            let reads_per_publish = backlog.take_reads().len() as f64 / MESSAGES as f64;
            assert!(reads_per_publish <= 0.05, "{reads_per_publish} store reads per publish");

            let mut backlog = backlog.with_options(StateOptions { memory_bytes: 12 << 20, ..StateOptions::default() });
            let deadline = Instant::now() + Duration::from_secs(600);
            while backlog.store.store.reader().compaction_debt().pending_bytes > 0 {
                assert!(Instant::now() < deadline, "compaction did not finish");
                std::thread::sleep(Duration::from_millis(100));
            }

            let file_reads = backlog.file_reads_per_recall(0..MESSAGES, 101);
            assert!(file_reads <= 4.0, "{file_reads} file reads per recall");
        }
    }
}
