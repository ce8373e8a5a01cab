//! Read access to a state store's committed data from any thread.

use std::sync::Arc;

use bytes::Bytes;
use dwell_machine::{MemoryStore, RowKey, Store as _, StoreError, StoreRead, Table, Value};

use super::chunk::Chunker;
use super::column_family::Family;
use super::committed::Committed;
use super::compaction_debt::CompactionDebt;
use super::database::View;
use super::error::StateError;
use super::{batch_read, scan};
use crate::corruption::CorruptionSignal;
use crate::snapshot::space;

/// The memtables of an idle Raft group are flushed only if they exceed this size, which allows for one memory block per
/// column family. Flushing less data is not worth the cost of creating and syncing new files.
const IDLE_BYTES_MAX: usize = 128 << 10;

/// The number of rows after which [`StateReader::scan_page`] ends a page.
const PAGE_ROWS_MAX: usize = 256;
/// The size after which [`StateReader::scan_page`] ends a page.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// A handle for reading the committed state from any thread, concurrently with commits. Every read sees the latest
/// commit, even after a snapshot has been installed.
///
/// A reader keeps the database open, so the state directory cannot be reopened until all readers are dropped.
#[derive(Clone)]
pub struct StateReader {
    pub(super) committed: Arc<Committed>,
    pub(super) corruption: CorruptionSignal,
    /// See [`StateOptions::compacts`](super::StateOptions::compacts).
    pub(super) compacts: bool,
}

/// The commit that an export reflects.
pub struct ExportStart {
    /// The encoded applied log position, which is empty before the first commit.
    pub applied: Bytes,
    /// A copy of [`Table::Meta`].
    pub meta: MemoryStore,
}

impl ExportStart {
    fn read(view: &View<'_>) -> Result<ExportStart, rocksdb::Error> {
        let mut rows = view.rows(Table::Meta);
        let mut meta = MemoryStore::default();
        while let Some((key, value)) = rows.current() {
            meta.put(Table::Meta, key, Bytes::copy_from_slice(value));
            rows.advance();
        }
        rows.status()?;
        Ok(ExportStart { applied: view.applied()?, meta })
    }
}

impl StateReader {
    /// Returns the encoded log position of the last commit, or `None` before the first. May block the calling thread.
    pub fn applied(&self) -> Result<Option<Bytes>, StateError> {
        let applied = self.committed.read().applied();
        self.reported(applied)
    }

    /// Flushes all commits, because a deletion frees no disk space while it is only in memory. Does nothing if
    /// compaction is disabled. Blocks the caller, but not commits.
    ///
    /// # Errors
    /// Fails without writing anything if the disk is too full.
    pub fn flush_deletions(&self) -> Result<(), StateError> {
        if !self.compacts {
            return Ok(());
        }
        let (database, unwritten_bytes) = {
            let committed = self.committed.read();
            (committed.database().clone(), committed.unwritten_bytes())
        };
        space::check_flush(database.directory(), unwritten_bytes + database.memtable_bytes())?;
        self.reported(self.committed.write_out().and_then(|database| database.flush()))
    }

    /// Returns whether so many messages are deleted only in memory that compaction would free their disk space after
    /// [`Self::flush_deletions`]. May block the calling thread.
    pub fn has_deletions_to_flush(&self) -> Result<bool, StateError> {
        if !self.compacts {
            return Ok(false);
        }
        let (database, buffered) = {
            let committed = self.committed.read();
            (committed.database().clone(), committed.deletions(Family::Messages))
        };
        self.reported(database.would_drain_after_flush(Family::Messages, buffered as u64))
    }

    /// Returns whether a compaction is running or waiting to run. May block the calling thread.
    pub fn is_compacting(&self) -> Result<bool, StateError> {
        let database = self.committed.read().database().clone();
        self.reported(database.is_compacting())
    }

    /// Returns the database's compaction debt, which is zero if compaction is disabled. May block the calling thread.
    pub fn compaction_debt(&self) -> CompactionDebt {
        if !self.compacts {
            return CompactionDebt::default();
        }
        let database = self.committed.read().database().clone();
        database.compaction_debt()
    }

    /// Frees the memory used by an idle group. Writes the buffered commits to the database, then flushes the memtables
    /// unless they are small. Blocks the calling thread, but does not block concurrent commits.
    pub fn release_memory(&self) -> Result<(), StateError> {
        let database = self.reported(self.committed.write_out())?;
        if database.memtable_bytes() > IDLE_BYTES_MAX {
            self.reported(database.flush())?;
        }
        Ok(())
    }

    /// Reads a page of the rows with `from <= key < to`, for a long scan. Returns the rows and the last key that the page
    /// covers, or `None` at the end of the range.
    ///
    /// Unlike [`StoreRead::scan`], this neither blocks commits while it reads from disk nor fills the block cache. A row
    /// that is written or deleted during the call may or may not be returned.
    pub fn scan_page(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
    ) -> Result<(scan::RowList, Option<RowKey>), StoreError> {
        if from >= to {
            return Ok((Vec::new(), None));
        }
        let (database, pending) = {
            let committed = self.committed.read();
            let pending = committed.range(table, from, to).take(PAGE_ROWS_MAX);
            let pending: Vec<_> = pending.map(|(key, write)| (key.clone(), write.clone())).collect();
            (committed.database().clone(), pending)
        };
        // The page must not extend past the buffered writes that were copied.
        let mut last = pending.get(PAGE_ROWS_MAX - 1).map(|(key, _)| key.clone());
        let to = last.as_ref().map_or_else(|| to.to_vec(), |last| [&last[..], &[0]].concat());
        let mut counted = 0;
        let mut bytes = 0;
        let is_full = |found: &scan::RowList| {
            bytes += found[counted..].iter().map(|(_, value)| value.size()).sum::<usize>();
            counted = found.len();
            let is_full = counted >= PAGE_ROWS_MAX || bytes >= PAGE_BYTES_MAX;
            if is_full {
                last = found.last().map(|(key, _)| key.clone());
            }
            is_full
        };
        let pending = pending.iter().map(|(key, write)| (key, write));
        let rows = scan::merged_until(database.uncached_rows(table, from, &to), pending, table, is_full);
        Ok((scan::reported(rows, &self.corruption)?, last))
    }

    /// Exports all rows as of one commit, which is no older than this call. Blocks the caller, but not commits.
    ///
    /// Calls `begun` with a description of that commit, and then `emit` with each chunk. The chunks depend only on
    /// the rows. Until the call returns, compaction keeps the rows that are deleted in the meantime.
    ///
    /// # Errors
    /// Fails if `emit` does, or if the database cannot be read. Corruption is also reported.
    pub fn export<E: From<StateError>>(
        &self,
        begun: impl FnOnce(ExportStart),
        emit: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let database = self.reported(self.committed.write_out())?;
        let view = database.view();
        begun(self.reported(ExportStart::read(&view))?);
        let mut chunker = Chunker::new(emit);
        for table in Table::ALL {
            let mut rows = view.rows(table);
            while let Some((key, value)) = rows.current() {
                chunker.add(table, key, value)?;
                rows.advance();
            }
            // A read error also ends the iteration.
            self.reported(rows.status())?;
            chunker.end_table()?;
        }
        chunker.finish()
    }

    fn reported<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, StateError> {
        result.map_err(|error| StateError::reported(error, &self.corruption))
    }
}

impl StoreRead for StateReader {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        let database = {
            let committed = self.committed.read();
            if let Some(pending) = committed.pending(table, key) {
                return Ok(pending.value.clone());
            }
            // Release the lock before reading from disk. This is safe because any commits written in the meantime go to
            // the same database.
            committed.database().clone()
        };
        let read = database.get(table, key).map_err(scan::read_error(table));
        Ok(scan::reported(read, &self.corruption)?.map(Value::from))
    }

    fn get_many(&self, table: Table, keys: &[RowKey]) -> Result<Vec<Option<Value>>, StoreError> {
        let mut values = vec![None; keys.len()];
        let mut unbuffered = Vec::new();
        let database = {
            let committed = self.committed.read();
            for (key, value) in keys.iter().zip(&mut values) {
                match committed.pending(table, key) {
                    Some(pending) => value.clone_from(&pending.value),
                    None => unbuffered.push((key, value)),
                }
            }
            committed.database().clone()
        };
        let read = batch_read::read(&database, table, unbuffered).map_err(scan::read_error(table));
        scan::reported(read, &self.corruption)?;
        Ok(values)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = scan::rows(&self.committed.read(), std::iter::empty(), table, from, to, limit);
        scan::reported(rows, &self.corruption)
    }
}
