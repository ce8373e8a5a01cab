//! Chooses each batch from the results of the previous one.

use std::mem::{replace, take};
use std::time::{Duration, Instant};

use dwell_client::Client;

use crate::batch::{BATCH_ROWS_MAX, Batch, Results};
use crate::clock::ClockOffset;
use crate::error::Error;
use crate::requests::{REQUEST_ROWS_MAX, Requests};
use crate::row::{Due, Row};
use crate::tables::Tables;
use crate::waiting::Waiting;

/// The number of rows to read after a small batch.
const READ_ROWS_MIN: usize = 500;
/// The number of requests over which a refused request is spread, until its cause is alone.
const SPLIT: usize = 8;

/// The state that shapes the next batch. Losing it costs only time.
pub(crate) struct Planner {
    clock: ClockOffset,
    waiting: Waiting,
    /// The size of publish requests.
    request_rows: usize,
    read_rows: usize,
    /// The rows that have been read and follow the previous batch.
    ahead: Vec<Row>,
    /// The number of rows that a refusal left over from the previous batch. They are sent without newer rows, which
    /// could cause one refusal after another.
    left_over: usize,
    /// Whether waiting rows go next. They take turns with new rows.
    is_retry_next: bool,
}

impl Planner {
    /// Creates a planner for an outbox in which rows wait for `destinations`.
    pub fn new(destinations: Vec<String>) -> Planner {
        Planner {
            clock: ClockOffset::default(),
            waiting: Waiting::new(destinations, Instant::now()),
            request_rows: REQUEST_ROWS_MAX,
            read_rows: READ_ROWS_MIN,
            ahead: Vec::new(),
            left_over: 0,
            is_retry_next: false,
        }
    }

    /// Returns the time until waiting rows are tried again, if there are any.
    pub fn retry_in(&self) -> Option<Duration> {
        self.waiting.next_retry().map(|at| at.saturating_duration_since(Instant::now()))
    }

    /// Returns the next batch, or `None` if no row can be sent now.
    pub async fn next_batch(&mut self, tables: &Tables<'_>, client: &Client) -> Result<Option<Batch>, Error> {
        let mut rows = self.next_rows(tables).await?;
        let request_rows = replace(&mut self.request_rows, REQUEST_ROWS_MAX);
        let fitting = Requests::new(&rows, request_rows).rows;
        self.ahead = rows.split_off(fitting);
        let has_delay = rows.iter().any(|row| matches!(row.due, Some(Due::AfterDelay(_))));
        let clock_offset_ms = if has_delay { self.clock.measure_ms(tables, client).await? } else { 0 };
        Ok((!rows.is_empty()).then_some(Batch { rows, request_rows, clock_offset_ms }))
    }

    async fn next_rows(&mut self, tables: &Tables<'_>) -> Result<Vec<Row>, Error> {
        if !self.ahead.is_empty() {
            return Ok(take(&mut self.ahead));
        }
        loop {
            let repeated = match take(&mut self.left_over) {
                0 => self.resume_waiting(tables).await?,
                rows => rows,
            };
            let wanted = if repeated > 0 { repeated } else { self.read_rows };
            let (rows, examined) = if self.retry_in().is_some() {
                tables.first_unblocked_rows(wanted).await?
            } else {
                (tables.first_rows(&[], wanted).await?, 0)
            };
            if repeated == 0 {
                self.read_rows = rows_after(examined.max(rows.len()));
                self.is_retry_next = true;
            }
            if !rows.is_empty() || examined == 0 {
                return Ok(rows);
            }
        }
    }

    /// Makes some waiting rows ready again if it is their turn, and returns their number.
    async fn resume_waiting(&mut self, tables: &Tables<'_>) -> Result<usize, Error> {
        let retry = take(&mut self.is_retry_next).then(|| self.waiting.start_retry(Instant::now())).flatten();
        let Some((destination, rows)) = retry else { return Ok(0) };
        let resumed = tables.resume(&destination, rows).await?;
        if resumed == 0 {
            self.waiting.remove(&destination);
        }
        Ok(resumed)
    }

    /// Reads the rows that follow `batch`, if they are likely to be next.
    pub async fn read_ahead(&mut self, tables: &Tables<'_>, batch: &Batch) -> Result<(), Error> {
        if self.ahead.is_empty() && self.retry_in().is_none() && self.read_rows > READ_ROWS_MIN {
            self.ahead = tables.first_rows(&batch.rows, self.read_rows).await?;
            self.read_rows = rows_after(self.ahead.len());
        }
        Ok(())
    }

    /// Takes in the results of `batch`.
    pub fn adapt(&mut self, batch: &Batch, results: &Results) {
        let waiting: usize = results.waiting.values().map(|wait| wait.ids.len()).sum();
        self.left_over = batch.rows.len() - results.removed() - waiting;
        if results.removed() < batch.rows.len() || results.has_requeued {
            self.ahead.clear();
        }
        if let Some(rows) = results.refused_rows {
            self.request_rows = rows.div_ceil(SPLIT);
            // Reading ahead would be wasted until the cause is found.
            self.read_rows = READ_ROWS_MIN;
        }
        for (destination, wait) in &results.waiting {
            self.waiting.record(destination, wait, Instant::now());
        }
    }
}

/// Returns the number of rows to read after a read has found some.
fn rows_after(found: usize) -> usize {
    (2 * found).clamp(READ_ROWS_MIN, BATCH_ROWS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_were_read_ahead_pass_no_row_that_stays_or_returns() {
        let batch = Batch { rows: vec![Row::default()], request_rows: 1, clock_offset_ms: 0 };
        for (applied, has_requeued, kept) in [(vec![0], false, 1), (vec![], false, 0), (vec![0], true, 0)] {
            let mut planner = Planner { ahead: vec![Row::default()], ..Planner::new(Vec::new()) };
            planner.adapt(&batch, &Results { applied, has_requeued, ..Results::default() });
            assert_eq!(planner.ahead.len(), kept);
        }
    }
}
