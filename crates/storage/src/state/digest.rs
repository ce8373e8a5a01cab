//! Computes a hash of the entire contents of a state store.

use std::sync::Arc;

use dwell_machine::{DigestBuilder, StateDigest, Table};

use super::committed::Committed;
use super::error::StateError;
use crate::corruption::CorruptionSignal;

/// The number of rows hashed between cancellation checks.
const ROWS_PER_CANCEL_CHECK: u64 = 10_000;

/// A task that hashes the entire contents of a state store. It keeps the database open.
pub struct Digester {
    committed: Arc<Committed>,
    corruption: CorruptionSignal,
}

impl Digester {
    pub(super) fn new(committed: Arc<Committed>, corruption: CorruptionSignal) -> Digester {
        Digester { committed, corruption }
    }

    /// Hashes all data committed before this call, and reports any corruption found. Blocks on disk I/O.
    ///
    /// Calls `begun` as soon as later commits can no longer affect the digest. Polls `is_wanted` periodically, and
    /// stops with `None` if that callback returns `false`.
    pub fn digest(self, begun: impl FnOnce(), is_wanted: impl Fn() -> bool) -> Result<Option<StateDigest>, StateError> {
        let database = self.committed.write_out()?;
        let view = database.view();
        begun();
        let mut digest = DigestBuilder::default();
        let mut rows_until_check = ROWS_PER_CANCEL_CHECK;
        for table in Table::ALL {
            let mut rows = view.rows(table);
            while let Some((key, value)) = rows.current() {
                digest.add(table, key, value);
                rows.advance();
                rows_until_check -= 1;
                if rows_until_check == 0 {
                    rows_until_check = ROWS_PER_CANCEL_CHECK;
                    if !is_wanted() {
                        return Ok(None);
                    }
                }
            }
            // A read error also ends the iteration, so check that the cursor really reached the end of the table.
            rows.status().map_err(|error| StateError::reported(error, &self.corruption))?;
        }
        Ok(Some(digest.finish()))
    }
}
