//! The rows that are sent together, and their results.

use std::collections::BTreeMap;

use crate::requests::Requests;
use crate::row::Row;

/// The maximum number of rows in a batch.
pub(crate) const BATCH_ROWS_MAX: usize = 8000;

/// A producer and the sequence number at which its next batch starts.
#[derive(Debug, PartialEq)]
pub(crate) struct Cursor {
    pub producer_id: String,
    pub next_sequence: u64,
}

/// A journal entry with its rows. The requests depend only on this and the [`Cursor`].
#[derive(Debug)]
pub(crate) struct Batch {
    pub rows: Vec<Row>,
    /// The number of messages per publish request.
    pub request_rows: usize,
    /// Cluster time minus PostgreSQL's time.
    pub clock_offset_ms: i64,
}

impl Batch {
    pub fn requests(&self) -> Requests<'_> {
        Requests::new(&self.rows, self.request_rows)
    }
}

/// The results of a batch, by row ID. Rows that are not listed stay in the outbox.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub next_sequence: u64,
    pub applied: Vec<i64>,
    /// The recalls and reschedules with an outcome other than `done`, which is given.
    pub missed: Vec<(i64, String)>,
    /// The applied and missed rows, each with the sequence number that follows its request.
    pub positions: Vec<(i64, i64)>,
    /// The missed rows whose message ID a later row has published.
    pub superseded: Vec<i64>,
    /// The rows to set aside, with their errors.
    pub failed: Vec<(i64, String)>,
    /// The destinations that had no room, each with its first waiting row.
    pub full: BTreeMap<String, i64>,
    /// What fills those destinations, if Dwell has said so.
    pub explanations: BTreeMap<String, String>,
    /// The size of a publish request that was refused, but of which a part may succeed.
    pub refused_rows: Option<usize>,
    /// Whether a publish that committed late has returned missed rows to the outbox.
    pub has_requeued: bool,
}

impl Results {
    /// Returns the number of rows that leave the outbox.
    pub fn removed(&self) -> usize {
        self.applied.len() + self.missed.len() + self.failed.len()
    }

    /// Records the position that follows `sequence`, the number of the request that has applied a row.
    pub fn record_position(&mut self, row: &Row, sequence: u64) {
        self.positions.push((row.id, (sequence + 1).cast_signed()));
    }

    /// Records that a row waits for room in its destination.
    pub fn defer(&mut self, row: &Row) {
        self.full.entry(row.destination()).or_insert(row.id);
    }
}
