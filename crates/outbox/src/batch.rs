//! The rows that are sent together, and their results.

use std::collections::{BTreeMap, BTreeSet};

use dwell_partitions::partition_of_key;

use crate::cursor::{Cursor, Cursors};
use crate::requests::Requests;
use crate::row::Row;

/// The maximum number of rows in a batch.
pub(crate) const BATCH_ROWS_MAX: usize = 8000;

/// A journal entry with its rows. The requests depend only on this and the [`Cursors`].
#[derive(Debug)]
pub(crate) struct Batch {
    pub rows: Vec<Row>,
    /// The number of messages per publish request.
    pub request_rows: usize,
    /// Cluster time minus PostgreSQL's time.
    pub clock_offset_ms: i64,
}

impl Batch {
    /// Returns the requests for each of `count` partitions. Rows whose order matters share a key, and so a partition.
    pub fn requests(&self, count: usize) -> Vec<Requests<'_>> {
        let keyless = self.rows.first().map_or(0, |first| partition_of_key(&first.id.to_string(), count));
        let mut parts = vec![Vec::new(); count];
        for row in &self.rows {
            parts[row.key_name().map_or(keyless, |name| partition_of_key(name, count))].push(row);
        }
        parts.into_iter().map(|rows| Requests::new(rows, self.request_rows)).collect()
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
    /// The cursors after the batch.
    pub cursors: Cursors,
    pub applied: Vec<i64>,
    /// The recalls and reschedules with an outcome other than `done`, which is given.
    pub missed: Vec<(i64, String)>,
    /// The applied and missed rows, each with the index of its cursor and the sequence number that follows its request.
    pub positions: Vec<(i64, usize, i64)>,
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

    /// Adds the results of the next partition, whose producer has come to `cursor`.
    pub fn append(&mut self, cursor: Cursor, part: Results) {
        let index = self.cursors.0.len();
        self.cursors.0.push(cursor);
        self.positions.extend(part.positions.into_iter().map(|(id, _, sequence)| (id, index, sequence)));

        self.applied.extend(part.applied);
        self.missed.extend(part.missed);
        self.superseded.extend(part.superseded);
        self.failed.extend(part.failed);
        self.refused_rows = self.refused_rows.max(part.refused_rows);
        for (destination, Wait { ids, cause }) in part.waiting {
            self.waiting.entry(destination).or_insert(Wait { ids: BTreeSet::new(), cause }).ids.extend(ids);
        }
    }

    /// Records the position that follows `sequence`, the number of the request that has applied a row.
    pub fn record_position(&mut self, row: &Row, sequence: u64) {
        self.positions.push((row.id, 0, (sequence + 1).cast_signed()));
    }

    /// Records that the row `id` waits for `destination`.
    pub fn defer(&mut self, id: i64, destination: String, cause: Cause) {
        self.waiting.entry(destination).or_insert(Wait { ids: BTreeSet::new(), cause }).ids.insert(id);
    }
}
