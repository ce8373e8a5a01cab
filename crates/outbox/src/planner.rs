//! Chooses each batch from the results of the previous one.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::time::{Duration, Instant};

use dwell_client::Client;

use crate::batch::{self, Batch, PUBLISH_REQUESTS_MAX, REQUEST_ROWS_MAX, Results};
use crate::clock::ClockOffset;
use crate::error::Error;
use crate::row::{Due, Row};
use crate::tables::Tables;

/// The number of rows to read after a small batch.
const READ_ROWS_MIN: usize = 500;
const BATCH_ROWS_MAX: usize = PUBLISH_REQUESTS_MAX * REQUEST_ROWS_MAX;
/// The time after which a full destination is tried again. It doubles while the destination accepts nothing.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The state that shapes the next batch. Losing it costs only time.
pub(crate) struct Planner {
    clock: ClockOffset,
    /// The size of publish requests. A refused request is spread over the next batch, until its cause is alone.
    request_rows: usize,
    read_rows: usize,
    /// The first rows of the outbox, if they were read while the previous batch was sent.
    ahead: Vec<Row>,
    /// The destinations that are left out until `retry_at`, each with its first waiting row.
    full: BTreeMap<String, i64>,
    /// The value of `full` at the previous retry.
    was_full: BTreeMap<String, i64>,
    pause: Duration,
    retry_at: Instant,
}

impl Planner {
    pub fn new() -> Planner {
        Planner {
            clock: ClockOffset::default(),
            request_rows: REQUEST_ROWS_MAX,
            read_rows: READ_ROWS_MIN,
            ahead: Vec::new(),
            full: BTreeMap::new(),
            was_full: BTreeMap::new(),
            pause: PAUSE_MIN,
            retry_at: Instant::now(),
        }
    }

    /// Returns the time until the full destinations are tried again, if there are any.
    pub fn retry_in(&self) -> Option<Duration> {
        (!self.full.is_empty()).then(|| self.retry_at.saturating_duration_since(Instant::now()))
    }

    /// Returns the next batch, or `None` if no row can be sent now.
    pub async fn next_batch(&mut self, tables: &Tables, client: &Client) -> Result<Option<Batch>, Error> {
        // A retry would interrupt the search for the cause of a refusal, which might then never end.
        if self.retry_in() == Some(Duration::ZERO) && self.request_rows == REQUEST_ROWS_MAX {
            self.was_full = take(&mut self.full);
        }
        let rows = if !self.full.is_empty() {
            // The scan costs the same however many rows it returns.
            tables.rows_not_waiting(self.full.keys().collect(), BATCH_ROWS_MAX).await?
        } else if self.ahead.is_empty() {
            tables.first_rows(&[], self.read_rows).await?
        } else {
            take(&mut self.ahead)
        };
        let rows = batch::independent(rows);
        let has_delay = rows.iter().any(|row| matches!(row.due, Some(Due::AfterDelay(_))));
        let clock_offset_ms = if has_delay { self.clock.measure_ms(tables, client).await? } else { 0 };
        let request_rows = replace(&mut self.request_rows, REQUEST_ROWS_MAX);
        Ok((!rows.is_empty()).then_some(Batch { rows, request_rows, clock_offset_ms }))
    }

    /// Returns the rows that follow `batch`, or none if they are unlikely to be next.
    pub async fn read_ahead(&self, tables: &Tables, batch: &Batch) -> Result<Vec<Row>, Error> {
        if self.full.is_empty() && batch.rows.len() > READ_ROWS_MIN {
            tables.first_rows(&batch.rows, rows_after(batch.rows.len())).await
        } else {
            Ok(Vec::new())
        }
    }

    /// Takes in the results of `batch`, and the rows that were read meanwhile.
    pub fn adapt(&mut self, batch: &Batch, results: Results, ahead: Vec<Row>) {
        self.read_rows = rows_after(results.removed());
        if results.removed() == batch.rows.len() && !results.has_requeued {
            self.ahead = ahead;
        }
        if let Some(rows) = results.refused_rows {
            self.request_rows = rows.div_ceil(PUBLISH_REQUESTS_MAX);
            self.read_rows = self.read_rows.max(rows);
        }
        if let Some((destination, id)) = results.full.first_key_value() {
            let is_stuck = self.was_full.get(destination) == Some(id);
            self.pause = if is_stuck { PAUSE_MAX.min(self.pause * 2) } else { PAUSE_MIN };
            self.retry_at = Instant::now() + self.pause;
            if self.pause == PAUSE_MAX {
                tracing::warn!(%destination, "rows are waiting for a full queue, a quota or disk space");
            }
        }
        self.full.extend(results.full);
    }
}

/// Returns the number of rows to read after a batch has removed some. Reading many more would read most of them twice.
fn rows_after(removed: usize) -> usize {
    (2 * removed).clamp(READ_ROWS_MIN, BATCH_ROWS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_were_read_ahead_pass_no_row_that_stays_or_returns() {
        let batch = Batch { rows: vec![Row::default()], request_rows: 1, clock_offset_ms: 0 };
        for (applied, has_requeued, kept) in [(vec![0], false, 1), (vec![], false, 0), (vec![0], true, 0)] {
            let mut planner = Planner::new();
            planner.adapt(&batch, Results { applied, has_requeued, ..Results::default() }, vec![Row::default()]);
            assert_eq!(planner.ahead.len(), kept);
        }
    }
}
