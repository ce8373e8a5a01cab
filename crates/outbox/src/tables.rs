//! The statements of the active relay. Those that decide what is sent take effect only while it has the lease.

use crate::backlog::HEADS;
use crate::batch::{Batch, Results};
use crate::cursor::{CURSOR_COLUMNS, Cursor, Cursors};
use crate::error::Error;
use crate::failed::overtake;
use crate::frontier::Frontier;
use crate::lease::{IS_CURRENT, Lease};
use crate::requests::REQUEST_ROWS_MAX;
use crate::row::{DelayStart, Row};
use crate::schema::COLUMNS;
use crate::session::{Session, Statement};

/// The maximum number of missed rows that one statement deletes.
const PRUNE_ROWS_MAX: i64 = 50_000;

/// An update that ends a row's wait, and lets the next poll find it.
const UNMARK: &str = "UPDATE outbox SET waits_for = '', follows = NULL, transaction_id = DEFAULT";

/// The tables of one outbox, for one tenure of a relay.
pub(crate) struct Tables<'a> {
    pub session: &'a Session,
    pub frontier: &'a Frontier,
    pub lease: Lease,
    pub delay_start: DelayStart,
}

impl Tables<'_> {
    /// Returns PostgreSQL's time, rounded down.
    pub async fn now_ms(&self) -> Result<i64, Error> {
        let sql = "SELECT floor(1000 * date_part('epoch', clock_timestamp()))::bigint";
        Ok(self.session.query_one(Statement::new(sql)).await?.try_get(0)?)
    }

    /// Deletes some of the missed rows that are older than a day, and returns whether there may be more.
    pub async fn prune_missed(&self) -> Result<bool, Error> {
        let sql = "DELETE FROM outbox_missed WHERE ctid = ANY(ARRAY(
            SELECT ctid FROM outbox_missed WHERE missed_at < now() - interval '1 day' LIMIT $1
        )) RETURNING id, action, queue, message_id, NULL::text AS on_conflict";
        Ok(self.session.query_one(overtake(sql).bind(PRUNE_ROWS_MAX)).await?.try_get::<_, i64>(0)? == PRUNE_ROWS_MAX)
    }

    /// Returns the cursors and the unfinished batch. The namespace has this many `partitions`, or 0.
    pub async fn journal(&self, partitions: usize) -> Result<(Cursors, Option<Batch>), Error> {
        let sql = format!(
            "SELECT {CURSOR_COLUMNS}, row_ids, request_rows, clock_offset_ms FROM outbox_journal
            WHERE {IS_CURRENT} AND lease_id = $1"
        );
        let entry = self.session.query_one(Statement::new(sql).bind(self.lease.id())).await?;
        let cursors = Cursors::decode(&entry, partitions)?;
        let Some(ids) = entry.try_get::<_, Option<Vec<i64>>>("row_ids")? else { return Ok((cursors, None)) };
        let count = ids.len();
        let rows = self.read(ids).await?;
        if rows.len() != count {
            return Err(self.diverged(&Cursor::decode(&entry)?).await);
        }
        let request_rows = (entry.try_get::<_, i32>("request_rows")? as usize).clamp(1, REQUEST_ROWS_MAX);
        Ok((cursors, Some(Batch { rows, request_rows, clock_offset_ms: entry.try_get("clock_offset_ms")? })))
    }

    /// Returns the first rows that neither wait nor are being `sent`, which must be in order.
    pub async fn first_rows(&self, sent: &[Row], rows_max: usize) -> Result<Vec<Row>, Error> {
        let mut ids = self.frontier.poll(self.session, sent.len() + rows_max).await?.ids;
        ids.retain(|id| sent.binary_search_by_key(id, |row| row.id).is_err());
        ids.truncate(rows_max);
        self.read(ids).await
    }

    /// Examines the first rows that do not wait yet, and marks those that would overtake a waiting row. Returns the
    /// others, and the number of rows that were examined.
    pub async fn first_unblocked_rows(&self, rows_max: usize) -> Result<(Vec<Row>, usize), Error> {
        let ids = self.frontier.poll(self.session, rows_max).await?.ids;
        let examined = ids.len();
        if examined == 0 {
            return Ok((Vec::new(), 0));
        }
        let mark = Statement::new("SELECT outbox_mark_blocked($1)").bind(ids);
        let unblocked = self.session.transact_one(vec![self.lease.fence(None), mark]).await?.try_get(0)?;
        Ok((self.read(unblocked).await?, examined))
    }

    /// Returns the destinations for which rows wait.
    pub async fn waiting_destinations(&self) -> Result<Vec<String>, Error> {
        let sql = format!("{HEADS} SELECT ARRAY(SELECT waits_for FROM heads)");
        Ok(self.session.query_one(Statement::new(sql)).await?.try_get(0)?)
    }

    /// Unmarks the first rows that wait for a destination, and returns their number.
    pub async fn resume(&self, destination: &str, rows_max: usize) -> Result<usize, Error> {
        // With `=` on `waits_for`, PostgreSQL could choose the primary key for the order, and step over all other rows.
        let sql = format!(
            "{UNMARK} WHERE id = ANY(ARRAY(
                SELECT id FROM outbox WHERE waits_for BETWEEN $1 AND $1 ORDER BY waits_for, id LIMIT $2
            )) RETURNING true"
        );
        let unmark = Statement::new(sql).bind(destination.to_owned()).bind(rows_max as i64);
        Ok(self.session.transact(vec![self.lease.fence(None), unmark]).await?.len())
    }

    async fn read(&self, ids: Vec<i64>) -> Result<Vec<Row>, Error> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let read = Statement::new(include_str!("sql/read.sql")).bind(ids);
        self.session.transact(vec![read]).await?.iter().map(|row| Row::decode(row, self.delay_start)).collect()
    }

    /// Records a batch in the journal.
    pub async fn begin(&self, cursors: &Cursors, batch: &Batch) -> Result<(), Error> {
        let sql = format!(
            "UPDATE outbox_journal SET revision = DEFAULT, row_ids = $1, request_rows = $2, clock_offset_ms = $3
            WHERE {IS_CURRENT} AND row_ids IS NULL RETURNING true"
        );
        let ids = Vec::from_iter(batch.rows.iter().map(|row| row.id));
        let record = Statement::new(sql).bind(ids).bind(batch.request_rows as i64).bind(batch.clock_offset_ms);
        self.session.transact_one(vec![self.lease.fence(Some(cursors.next_sequence())), record]).await.map(drop)
    }

    /// Atomically removes the journal's batch and the rows in `results`. Returns whether any missed rows have returned to
    /// the outbox.
    pub async fn finish(&self, cursors: &Cursors, results: &Results, is_provisional: bool) -> Result<bool, Error> {
        let advance = format!(
            "UPDATE outbox_journal SET revision = DEFAULT, next_sequence = $1, partition_sequences = $2, row_ids = NULL
            WHERE {IS_CURRENT}"
        );
        let advance = Statement::new(advance).bind(results.cursors.next_sequence().cast_signed());
        let advance = advance.bind(results.cursors.partition_sequences());
        // If a crash loses this commit, the batch is repeated without effect. The commit of the next batch saves it.
        let hurry = Statement::new("SET LOCAL synchronous_commit = off");
        let mut statements = vec![self.lease.fence(Some(cursors.next_sequence())), hurry, advance];
        statements.extend(is_provisional.then(|| keep_provisional(results)));
        statements.extend((!results.failed.is_empty()).then(|| set_aside(results)));
        statements.extend((!results.waiting.is_empty()).then(|| mark_waiting(results)));

        let (missed, outcomes): (Vec<i64>, Vec<String>) = results.missed.iter().cloned().unzip();
        let mut removed = [&results.applied[..], &missed].concat();
        let later = "SELECT id, action, queue, message_id, on_conflict FROM outbox
            WHERE id = ANY($1) AND EXISTS (SELECT FROM outbox_failed)";
        statements.push(overtake(later).bind(removed.clone()));
        removed.extend(results.failed.iter().map(|(id, _)| id));
        statements
            .push(Statement::new(format!("{UNMARK} WHERE follows = ANY($1) AND follows IS NOT NULL")).bind(removed));
        let remove = Statement::new(include_str!("sql/remove.sql")).bind(results.applied.clone());
        statements.push(remove.bind(missed).bind(outcomes).bind(results.superseded.clone()));
        Ok(self.session.transact_one(statements).await?.try_get(0)?)
    }

    /// Releases a bounded number of a producer's provisional rows, given the position that Dwell has `stored`. Returns
    /// whether there were any.
    pub async fn release_provisional(
        &self,
        cursors: &Cursors,
        stored: &Cursor,
        is_paused: bool,
    ) -> Result<bool, Error> {
        let release = Statement::new(self.session.schema.expand(include_str!("sql/release.sql")));
        let release = release.bind(stored.producer_id.clone()).bind(stored.next_sequence.cast_signed()).bind(is_paused);
        Ok(self
            .session
            .transact_one(vec![self.lease.fence(Some(cursors.next_sequence())), release])
            .await?
            .try_get(0)?)
    }

    /// Returns the error for a journal that does not match Dwell's producer.
    pub async fn diverged(&self, cursor: &Cursor) -> Error {
        // A relay that has lost its lease must not blame its successor's progress on a restore.
        match self.session.transact(vec![self.lease.fence(None)]).await {
            Ok(_) => Error::Diverged { schema: self.session.schema.0.clone(), producer_id: cursor.producer_id.clone() },
            Err(error) => error,
        }
    }
}

fn keep_provisional(results: &Results) -> Statement {
    let sql = format!(
        "INSERT INTO outbox_provisional ({COLUMNS}, producer_id, next_sequence)
        SELECT {COLUMNS}, ($1::text[])[producer], next_sequence
        FROM unnest($2, $3, $4) AS sent (sent_id, producer, next_sequence), LATERAL (
            SELECT * FROM outbox WHERE id = sent_id
            OFFSET 0 -- Forces one index lookup per row.
        ) AS kept
        -- A missed row can be repeated.
        ON CONFLICT (id) DO UPDATE SET producer_id = excluded.producer_id, next_sequence = excluded.next_sequence"
    );
    let producer_ids = Vec::from_iter(results.cursors.0.iter().map(|cursor| cursor.producer_id.clone()));
    // PostgreSQL's arrays start at 1.
    let positions = results.positions.iter().map(|&(id, index, sequence)| (id, index as i64 + 1, sequence));
    let (ids, producers, sequences): (Vec<i64>, Vec<i64>, Vec<i64>) = positions.collect();
    Statement::new(sql).bind(producer_ids).bind(ids).bind(producers).bind(sequences)
}

fn set_aside(results: &Results) -> Statement {
    let sql = format!(
        "WITH failed AS (DELETE FROM outbox WHERE id = ANY($1) RETURNING *)
        INSERT INTO outbox_failed ({COLUMNS}, error) SELECT {COLUMNS}, {} FROM failed",
        lookup("$2")
    );
    let (ids, errors): (Vec<i64>, Vec<String>) = results.failed.iter().cloned().unzip();
    Statement::new(sql).bind(ids).bind(errors)
}

fn mark_waiting(results: &Results) -> Statement {
    let destination = lookup("$2");
    let error = lookup("$3");
    let sql = format!(
        "UPDATE outbox SET waits_for = {destination}, follows = NULL, last_error = {error},
            last_error_at = CASE WHEN {error} IS NOT NULL THEN now() END
        WHERE id = ANY($1)"
    );
    let mut ids = Vec::new();
    let mut destinations = Vec::new();
    let mut errors = Vec::new();
    for (destination, wait) in &results.waiting {
        for (place, id) in wait.ids.iter().enumerate() {
            ids.push(*id);
            destinations.push(destination.clone());
            // Only the first row is tried again and again, so the errors of the others would become outdated.
            errors.push(wait.refusal().filter(|_| place == 0).map(str::to_owned));
        }
    }
    Statement::new(sql).bind(ids).bind(destinations).bind(errors)
}

/// Returns an expression for the element of the array `values` that is in the same place as the row's ID is in `$1`.
/// A join could be planned as a nested loop over both.
fn lookup(values: &str) -> String {
    format!("((SELECT jsonb_object($1::text[], {values})) ->> id::text)")
}
