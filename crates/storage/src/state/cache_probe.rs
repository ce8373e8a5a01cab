//! Finds the reads that would go to disk, and performs them on other threads to fill the block cache.

use std::cell::{Cell, RefCell};
use std::sync::Weak;

use dwell_machine::{RowKey, StoreError, StoreRead, Table, Value};
use rocksdb::perf::{PerfContext, PerfMetric};

use super::column_family::Family;
use super::committed::Committed;
use super::database::Database;
use super::scan;

/// The maximum number of reads through one probe. With [`SCAN_ROWS_MAX`], it bounds the work of a probe, however many
/// messages share an ID.
const READS_MAX: usize = 64;
/// The maximum number of rows that a scan through a probe returns.
const SCAN_ROWS_MAX: usize = 16;
/// The maximum number of buffered writes that such a scan considers. Any number of them can be deletions.
const BUFFERED_WRITES_MAX: usize = 64;

/// A view of the committed state that never waits for the disk. A read of a block that is not cached fails instead.
///
/// Results may be incomplete, so they are good only for choosing further reads.
pub struct CacheProbe<'a> {
    committed: &'a Committed,
    reads: Cell<usize>,
    misses: RefCell<Vec<CacheMiss>>,
}

/// A read that a [`CacheProbe`] could not serve from memory.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CacheMiss(Read);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Read {
    Get { table: Table, key: Vec<u8> },
    Scan { table: Table, from: Vec<u8>, to: Vec<u8>, limit: usize },
}

/// A handle that loads blocks into the cache from any thread. It keeps a database open only during a read.
#[derive(Clone)]
pub struct CacheLoader {
    pub(super) committed: Weak<Committed>,
}

impl<'a> CacheProbe<'a> {
    pub(super) fn new(committed: &'a Committed) -> CacheProbe<'a> {
        CacheProbe { committed, reads: Cell::new(0), misses: RefCell::default() }
    }

    /// Returns the reads that have failed.
    pub fn into_misses(self) -> Vec<CacheMiss> {
        self.misses.into_inner()
    }

    fn count_read(&self, table: Table) -> Result<(), StoreError> {
        if self.reads.get() == READS_MAX {
            return Err(StoreError::Read { table, reason: format!("a cache probe is limited to {READS_MAX} reads") });
        }
        self.reads.set(self.reads.get() + 1);
        Ok(())
    }

    fn record_miss(&self, read: Read) {
        let miss = CacheMiss(read);
        let mut misses = self.misses.borrow_mut();
        if !misses.contains(&miss) {
            misses.push(miss);
        }
    }
}

impl StoreRead for CacheProbe<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.count_read(table)?;
        let committed = self.committed.read();
        if let Some(pending) = committed.pending(table, key) {
            return Ok(pending.value.clone());
        }

        let read = committed.database().get_cached(table, key).map_err(scan::read_error(table));
        let value = read.inspect_err(|_| self.record_miss(Read::Get { table, key: key.to_vec() }))?;
        Ok(value.map(Value::from))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        self.count_read(table)?;
        let limit = limit.min(SCAN_ROWS_MAX);

        let committed = self.committed.read();
        let stored = committed.database().cached_rows(table, from, to);
        let buffered = committed.range(table, from, to).take(BUFFERED_WRITES_MAX);
        let rows = scan::merged_until(stored, buffered, table, |found| found.len() >= limit);
        rows.inspect_err(|_| self.record_miss(Read::Scan { table, from: from.to_vec(), to: to.to_vec(), limit }))
    }
}

impl CacheLoader {
    /// Repeats a read that has missed the cache, unless the store is closed. Blocks the caller, but not commits.
    ///
    /// Errors are ignored. If the rows are needed, the store's own read fails and reports the cause.
    pub fn load(&self, miss: &CacheMiss) {
        let Some(database) = self.committed.upgrade().map(|committed| committed.read().database().clone()) else {
            return;
        };
        match &miss.0 {
            Read::Get { table, key } | Read::Scan { table, from: key, .. }
                if Family::of(*table) == Family::Messages =>
            {
                load_without_blob(&database, *table, key);
            }
            Read::Get { table, key } => drop(database.get(*table, key)),
            Read::Scan { table, from, to, limit } => {
                let stored = database.dense_rows(*table, from, to, true);
                drop(scan::merged_until(stored, std::iter::empty(), *table, |found| found.len() >= *limit));
            }
        }
    }
}

/// Loads the blocks that a lookup of `key` needs, but not a value in a blob file. Such a value is never cached, and every
/// thread could hold one of the maximum message size.
fn load_without_blob(database: &Database, table: Table, key: &[u8]) {
    // No row has the next key. Looking it up loads the same filters, and the block in the last level, which has none.
    drop(database.get(table, &scan::successor(key)));

    if database.get_cached(table, key).is_err() {
        // A seek in an empty range loads the key's block in every level, and stops before the value.
        drop(database.rows(table, key, key));
    }
}

/// Runs `work`, and also returns the number of blocks that it has read from table files on this thread.
pub fn count_file_reads<R>(work: impl FnOnce() -> R) -> (R, u64) {
    let context = PerfContext::default();
    let before = context.metric(PerfMetric::BlockReadCount);
    let result = work();
    (result, context.metric(PerfMetric::BlockReadCount) - before)
}
