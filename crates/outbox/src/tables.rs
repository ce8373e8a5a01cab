//! The relay's SQL statements. Each is its own transaction, so a stalled relay holds no row locks.

use tokio_postgres::Statement;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;

use crate::batch::{Batch, Cursor, Results};
use crate::database::{Connection, Database};
use crate::error::Error;
use crate::requests::REQUEST_ROWS_MAX;
use crate::row::Row;

const BEGIN: &str = "UPDATE outbox_journal SET row_ids = $3, request_rows = $4, clock_offset_ms = $5
    WHERE producer_id = $1 AND next_sequence = $2 AND row_ids IS NULL RETURNING true";
// With `=` on `waits_for`, PostgreSQL could choose the primary key for the order, and step over all waiting rows.
const IS_READY: &str = "waits_for <= '' AND id NOT IN (SELECT unnest($1::bigint[]))";
const RESUME: &str = "UPDATE outbox SET waits_for = '', follows = NULL WHERE id = ANY(ARRAY(
    SELECT id FROM outbox WHERE waits_for BETWEEN $1 AND $1 ORDER BY waits_for, id LIMIT $2))";

/// A session on the tables of one outbox.
pub(crate) struct Tables {
    connection: Connection,
    schema: String,
    read_first: Statement,
    read_listed: Statement,
    begin: Statement,
    finish: Statement,
    release: Statement,
    now: Statement,
}

impl Tables {
    pub async fn open(database: &Database) -> Result<Tables, Error> {
        let (connection, schema) = (database.connect().await?, database.schema.0.clone());
        let client = &connection.client;
        client.batch_execute(&format!("SET search_path = \"{schema}\";\n{}", include_str!("sql/session.sql"))).await?;
        // This statement uses every table.
        let finish = match client.prepare(include_str!("sql/finish.sql")).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                return Err(Error::NotInitialized(schema));
            }
            result => result?,
        };
        let read =
            |condition, order| include_str!("sql/read.sql").replace("{condition}", condition).replace("{order}", order);
        let read_first = client.prepare(&read(IS_READY, "waits_for, id")).await?;
        let read_listed = client.prepare(&read("id = ANY($1)", "id")).await?;
        let begin = client.prepare(BEGIN).await?;
        let release = client.prepare(include_str!("sql/release.sql")).await?;
        let now = client.prepare("SELECT floor(1000 * date_part('epoch', clock_timestamp()))::bigint").await?;
        Ok(Tables { connection, schema, read_first, read_listed, begin, finish, release, now })
    }

    /// Tries to become the active relay for the rest of the session.
    pub async fn try_lock(&self) -> Result<bool, Error> {
        let sql = "SELECT pg_try_advisory_lock(hashtext('dwell_outbox'), 'outbox'::regclass::integer)";
        Ok(self.connection.client.query_one(sql, &[]).await?.try_get(0)?)
    }

    /// Waits until rows have been committed since the previous call.
    pub async fn inserted(&self) {
        self.connection.inserted.notified().await;
    }

    /// Returns PostgreSQL's time, rounded down.
    pub async fn now_ms(&self) -> Result<i64, Error> {
        Ok(self.connection.client.query_one(&self.now, &[]).await?.try_get(0)?)
    }

    /// Returns the age of the first row, or 0 if there is none.
    pub async fn lag_seconds(&self) -> Result<i64, Error> {
        let sql = "SELECT greatest(0, date_part('epoch', now()) - date_part('epoch',
            (SELECT created_at FROM outbox ORDER BY id LIMIT 1)))";
        Ok(self.connection.client.query_one(sql, &[]).await?.try_get::<_, f64>(0)? as i64)
    }

    /// Deletes a bounded number of the missed rows that are older than a day.
    pub async fn prune_missed(&self) -> Result<(), Error> {
        let sql = "DELETE FROM outbox_missed WHERE ctid = ANY(ARRAY(
            SELECT ctid FROM outbox_missed WHERE missed_at < now() - interval '1 day' LIMIT 50000))";
        Ok(self.connection.client.batch_execute(sql).await?)
    }

    /// Returns the cursor and the unfinished batch. An empty journal gets a new producer.
    pub async fn journal(&self) -> Result<(Cursor, Option<Batch>), Error> {
        let client = &self.connection.client;
        client.batch_execute("INSERT INTO outbox_journal DEFAULT VALUES ON CONFLICT DO NOTHING").await?;
        let entry = client.query_one("TABLE outbox_journal", &[]).await?;
        let cursor = decode_cursor(&entry)?;
        let Some(ids) = entry.try_get::<_, Option<Vec<i64>>>("row_ids")? else { return Ok((cursor, None)) };
        let rows = self.read(&self.read_listed, &ids, ids.len()).await?;
        if rows.len() != ids.len() {
            return Err(self.diverged(&cursor));
        }
        let request_rows = (entry.try_get::<_, i32>("request_rows")? as usize).clamp(1, REQUEST_ROWS_MAX);
        Ok((cursor, Some(Batch { rows, request_rows, clock_offset_ms: entry.try_get("clock_offset_ms")? })))
    }

    /// Returns the first rows that neither wait nor are being `sent`.
    pub async fn first_rows(&self, sent: &[Row], rows_max: usize) -> Result<Vec<Row>, Error> {
        let ids: Vec<i64> = sent.iter().map(|row| row.id).collect();
        self.read(&self.read_first, &ids, rows_max).await
    }

    /// Examines the first rows that do not wait yet, and marks those that would overtake a waiting row. Returns the
    /// others, and the number of rows that were examined.
    pub async fn first_unblocked_rows(&self, rows_max: usize) -> Result<(Vec<Row>, usize), Error> {
        let sql = "SELECT unblocked, examined FROM outbox_mark_blocked($1)";
        let result = self.connection.client.query_one(sql, &[&(rows_max as i32)]).await?;
        let (ids, examined): (Vec<i64>, i32) = (result.try_get(0)?, result.try_get(1)?);
        Ok((self.read(&self.read_listed, &ids, ids.len()).await?, examined as usize))
    }

    /// Returns the destinations for which rows wait.
    pub async fn full_destinations(&self) -> Result<Vec<String>, Error> {
        let sql = "SELECT ARRAY(SELECT DISTINCT waits_for FROM outbox WHERE waits_for > '')";
        Ok(self.connection.client.query_one(sql, &[]).await?.try_get(0)?)
    }

    /// Unmarks the first rows that wait for a destination, and returns their number.
    pub async fn resume(&self, destination: &str, rows_max: usize) -> Result<usize, Error> {
        Ok(self.connection.client.execute(RESUME, &[&destination, &(rows_max as i64)]).await? as usize)
    }

    pub async fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.connection.client.query_one("SELECT NOT EXISTS (TABLE outbox)", &[]).await?.try_get(0)?)
    }

    async fn read(&self, statement: &Statement, list: &(dyn ToSql + Sync), rows_max: usize) -> Result<Vec<Row>, Error> {
        let rows = self.connection.client.query(statement, &[list, &(rows_max as i64)]).await?;
        Ok(rows.iter().map(Row::decode).collect::<Result<Vec<_>, _>>()?)
    }

    /// Records a batch in the journal.
    pub async fn begin(&self, cursor: &Cursor, batch: &Batch) -> Result<(), Error> {
        let ids: Vec<i64> = batch.rows.iter().map(|row| row.id).collect();
        self.update_journal(&self.begin, cursor, &[&ids, &(batch.request_rows as i32), &batch.clock_offset_ms]).await?;
        Ok(())
    }

    /// Atomically removes the journal's batch and the rows in `results`. Returns whether any missed rows have returned to
    /// the outbox.
    pub async fn finish(&self, cursor: &Cursor, results: &Results, is_provisional: bool) -> Result<bool, Error> {
        let (missed, outcomes): (Vec<i64>, Vec<String>) = results.missed.iter().cloned().unzip();
        let (failed, errors): (Vec<i64>, Vec<String>) = results.failed.iter().cloned().unzip();
        let next = results.next_sequence.cast_signed();
        let (full, waiting): (Vec<&String>, Vec<i64>) = results.full.iter().unzip();
        let (kept, positions): (Vec<i64>, Vec<i64>) =
            results.positions.iter().copied().filter(|_| is_provisional).unzip();
        let Results { applied, superseded, .. } = results;
        let values: [&(dyn ToSql + Sync); _] =
            [&next, applied, &missed, &outcomes, &failed, &errors, superseded, &waiting, &full, &kept, &positions];
        self.update_journal(&self.finish, cursor, &values).await
    }

    /// Returns the position after the last provisional row of the producer whose ID precedes `before`, or is the last.
    pub async fn last_provisional(&self, before: Option<&str>) -> Result<Option<Cursor>, Error> {
        let sql = "SELECT producer_id, next_sequence FROM outbox_provisional WHERE producer_id < $1 OR $1 IS NULL
            ORDER BY producer_id DESC, next_sequence DESC LIMIT 1";
        self.connection.client.query_opt(sql, &[&before]).await?.as_ref().map(decode_cursor).transpose()
    }

    /// Releases a bounded number of a producer's provisional rows, given the position that Dwell has `stored`. Returns
    /// whether there were any.
    pub async fn release_provisional(&self, cursor: &Cursor, stored: &Cursor, is_paused: bool) -> Result<bool, Error> {
        let next = stored.next_sequence.cast_signed();
        self.update_journal(&self.release, cursor, &[&stored.producer_id, &next, &is_paused]).await
    }

    /// Runs a statement that takes effect only if the journal is still at `cursor`, and returns its one value.
    async fn update_journal(
        &self,
        statement: &Statement,
        cursor: &Cursor,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<bool, Error> {
        let sequence = cursor.next_sequence.cast_signed();
        let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&cursor.producer_id, &sequence];
        parameters.extend_from_slice(values);
        let updated = self.connection.client.query_opt(statement, &parameters).await?;
        Ok(updated.ok_or(Error::Superseded)?.try_get(0)?)
    }

    pub fn diverged(&self, cursor: &Cursor) -> Error {
        Error::Diverged { schema: self.schema.clone(), producer_id: cursor.producer_id.clone() }
    }
}

fn decode_cursor(row: &tokio_postgres::Row) -> Result<Cursor, Error> {
    let next_sequence = row.try_get::<_, i64>("next_sequence")?.cast_unsigned();
    Ok(Cursor { producer_id: row.try_get("producer_id")?, next_sequence })
}
