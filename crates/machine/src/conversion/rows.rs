//! Rewrites tables of any size in bounded memory.

use bytes::Bytes;

use crate::store::{Store, StoreError, StoreResult, Table, Value, key};

/// The number of rows between two commits. It is small, because a row can hold a whole message.
const PAGE_ROWS: usize = 64;
/// A key above those of all tables.
const END: [u8; 17] = [0xff; 17];

/// A store that is being converted.
pub(super) struct Rows<'a, S, E> {
    pub store: &'a mut S,
    pub commit: &'a mut dyn FnMut(&mut S) -> Result<(), E>,
}

impl<S: Store, E: From<StoreError>> Rows<'_, S, E> {
    /// Visits each row of a table in order. `visit` may change that row, earlier ones, and other tables.
    pub fn visit(&mut self, table: Table, visit: impl FnMut(&mut S, &[u8], Value) -> StoreResult<()>) -> Result<(), E> {
        self.visit_range(table, &[], &END, visit)
    }

    /// Like [`Rows::visit`], for the rows of one queue.
    pub fn visit_queue(
        &mut self,
        table: Table,
        queue_id: u64,
        visit: impl FnMut(&mut S, &[u8], Value) -> StoreResult<()>,
    ) -> Result<(), E> {
        self.visit_range(table, &key::id(queue_id), &key::id(queue_id + 1), visit)
    }

    pub fn commit(&mut self) -> Result<(), E> {
        (self.commit)(self.store)
    }

    fn visit_range(
        &mut self,
        table: Table,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&mut S, &[u8], Value) -> StoreResult<()>,
    ) -> Result<(), E> {
        let mut next = Some(Bytes::copy_from_slice(from));
        while let Some(from) = next {
            let page = self.store.scan(table, &from, to, PAGE_ROWS)?;
            next = page.get(PAGE_ROWS - 1).map(|(last, _)| key::successor(last));

            for (row_key, value) in page {
                visit(self.store, &row_key, value)?;
            }
            self.commit()?;
        }
        Ok(())
    }
}

/// Replaces an existing row, also in a table that does not allow overwriting.
pub(super) fn replace(store: &mut impl Store, table: Table, row_key: &[u8], value: impl Into<Value>) {
    if table.is_written_once() {
        store.delete(table, row_key);
    }
    store.put(table, row_key, value);
}

/// Returns the queue ID with which a key starts.
pub(super) fn queue_of(table: Table, row_key: &[u8]) -> StoreResult<u64> {
    key::parse_id(table, row_key.get(..8).unwrap_or_default())
}
