//! Reads of the committed state by other threads.

use std::sync::Arc;

use dwell_machine::{MessageRecord, RowKey, StoreError, StoreRead, Table, Value};

use super::committed::Committed;
use super::{StateError, scan};
use crate::damage::{DamageSignal, DamagedPart};

/// What an idle group may keep in memtables: a block for each family. Less is not worth the files and syncs of a flush.
const RESTING_BYTES_MAX: usize = 128 << 10;

/// Reads what was committed, from any thread, while the state goes on. Each read sees the newest commit, of the
/// newest snapshot if one was installed meanwhile.
///
/// It holds the database open: a state directory can only be opened again when its readers are gone.
#[derive(Clone)]
pub struct StateReader {
    pub(super) committed: Arc<Committed>,
    pub(super) damage: DamageSignal,
    /// See [`StateOptions::compacts`](super::StateOptions::compacts).
    pub(super) compacts: bool,
}

impl StateReader {
    /// The message of a queue, by its sequence; none if it is gone.
    pub fn message(&self, queue: u64, sequence: u64) -> Result<Option<Arc<MessageRecord>>, StoreError> {
        dwell_machine::read_message(self, queue, sequence)
    }

    /// Gives the room of deleted rows back to the disk, which otherwise happens when so much was written that it is due. Blocks,
    /// while the state goes on. Snapshots may still hold the files.
    pub fn compact(&self) -> Result<(), StateError> {
        if !self.compacts {
            return Ok(());
        }
        self.reported(self.committed.write_out().and_then(|database| database.compact()))
    }

    /// Frees the memory of a group that has gone idle: what waits goes to the database, and to its files if it is more than a
    /// little. Blocks, while the state goes on.
    pub fn rest(&self) -> Result<(), StateError> {
        let database = self.reported(self.committed.write_out())?;
        if database.memtable_bytes() > RESTING_BYTES_MAX {
            self.reported(database.flush())?;
        }
        Ok(())
    }

    fn reported<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, StateError> {
        result.map_err(|error| {
            let error = StateError::from(error);
            if error.is_damage() {
                self.damage.report(DamagedPart::State, &error);
            }
            error
        })
    }
}

impl StoreRead for StateReader {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        let database = {
            let committed = self.committed.read();
            if let Some(pending) = committed.pending(table, key) {
                return Ok(pending.value.clone());
            }
            // The disk is not waited for under the lock. What is written out meanwhile is in this database.
            committed.database().clone()
        };
        let read = database.get(table, key).map_err(scan::read_error(table));
        Ok(scan::reported(read, &self.damage)?.map(Value::from))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let committed = self.committed.read();
        let unwritten = committed.range(table, from, to);
        let rows = scan::merged(committed.database(), unwritten, table, from, to, limit);
        scan::reported(rows, &self.damage)
    }
}
