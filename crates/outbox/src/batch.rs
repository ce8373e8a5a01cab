//! The rows that are sent together, and their results.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Error;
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

impl Cursor {
    pub fn decode(row: &tokio_postgres::Row) -> Result<Cursor, Error> {
        let next_sequence = row.try_get::<_, i64>("next_sequence")?.cast_unsigned();
        Ok(Cursor { producer_id: row.try_get("producer_id")?, next_sequence })
    }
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

/// The reason why rows wait.
#[derive(Debug, PartialEq)]
pub(crate) enum Cause {
    /// There is no room, which may pass by itself. Contains what fills the destination, if Dwell has said so.
    Full(Option<String>),
    /// A permission, a queue or an exchange is missing. Contains Dwell's error.
    Refused(String),
}

/// The rows of a batch that start to wait for one destination.
#[derive(Debug)]
pub(crate) struct Wait {
    pub ids: BTreeSet<i64>,
    pub cause: Cause,
}

impl Wait {
    /// Returns the error if the wait needs an operator.
    pub fn refusal(&self) -> Option<&str> {
        match &self.cause {
            Cause::Refused(error) => Some(error),
            Cause::Full(_) => None,
        }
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
    /// The rows that start to wait, by the value of their column `waits_for`.
    pub waiting: BTreeMap<String, Wait>,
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

    /// Records that the row `id` waits for `destination`.
    pub fn defer(&mut self, id: i64, destination: String, cause: Cause) {
        self.waiting.entry(destination).or_insert(Wait { ids: BTreeSet::new(), cause }).ids.insert(id);
    }
}
