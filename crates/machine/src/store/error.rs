//! Storage errors.

use super::table::Table;
use crate::command::UnsupportedFormat;

/// The result of an operation that reads the store.
pub(crate) type StoreResult<T> = Result<T, StoreError>;

/// A storage failure. It originates outside the state machine and is fatal to the node.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum StoreError {
    #[error("failed to read table {table:?}: {reason}")]
    Read { table: Table, reason: String },
    #[error("a data file for table {table:?} is corrupt: {reason}")]
    CorruptFiles { table: Table, reason: String },
    #[error("a row in table {table:?} is corrupt: {reason}")]
    Corrupt { table: Table, reason: String },
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFormat),
}

/// Returns the error for a row that cannot be decoded or that contradicts other rows.
#[cold]
pub(crate) fn corrupt(table: Table, reason: impl ToString) -> StoreError {
    StoreError::Corrupt { table, reason: reason.to_string() }
}

/// Returns the error for a key that cannot be parsed.
pub(crate) fn malformed(table: Table, row_key: &[u8]) -> StoreError {
    StoreError::Corrupt { table, reason: format!("key {row_key:02x?} is malformed") }
}
