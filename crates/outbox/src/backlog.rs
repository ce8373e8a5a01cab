//! Observes the rows that have not been applied. Any relay can do so, whether or not it is active.

use crate::error::Error;
use crate::frontier::Frontier;
use crate::session::{Session, Statement};

/// The number of failed rows at which counting stops.
const FAILED_ROWS_MAX: u64 = 10_000;

/// A query's prefix that defines `heads`, the first row that waits for each destination.
pub(crate) const HEADS: &str = include_str!("sql/heads.sql");

/// A summary of the outbox.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backlog {
    /// The age of the oldest row that is next for its destination, or 0.
    pub lag_seconds: f64,
    /// The number of rows in `outbox_failed`, up to [`FAILED_ROWS_MAX`].
    pub failed_rows: u64,
    /// The oldest row that waits for a permission, a queue or an exchange, as its ID and error.
    pub refused: Option<(i64, String)>,
}

impl Backlog {
    pub async fn read(session: &Session, frontier: &Frontier) -> Result<Backlog, Error> {
        let ready = frontier.poll(session, 1).await?;
        let sql = format!(
            "{HEADS} SELECT (SELECT date_part('epoch', clock_timestamp() - min(created_at)) FROM heads) AS age,
                (SELECT count(*) FROM (SELECT FROM outbox_failed LIMIT {FAILED_ROWS_MAX}) AS failed) AS failed_rows,
                refused.*
            FROM (SELECT) AS always LEFT JOIN (
                SELECT id, last_error FROM outbox WHERE last_error IS NOT NULL ORDER BY created_at LIMIT 1
            ) AS refused ON true"
        );
        let row = session.query_one(Statement::new(sql)).await?;
        let waiting_seconds = row.try_get::<_, Option<f64>>("age")?.unwrap_or_default();
        Ok(Backlog {
            lag_seconds: ready.age_seconds.max(waiting_seconds).max(0.0),
            failed_rows: row.try_get::<_, i64>("failed_rows")?.cast_unsigned(),
            refused: row.try_get::<_, Option<i64>>("id")?.zip(row.try_get("last_error")?),
        })
    }
}

/// The rows that were committed at one moment.
pub(crate) struct Goal {
    last_id: i64,
    /// That moment on PostgreSQL's clock, in microseconds since the Unix epoch.
    time_us: i64,
}

impl Goal {
    /// Returns the rows that are committed now, including those that may return to the outbox.
    pub async fn now(session: &Session) -> Result<Goal, Error> {
        let sql = "SELECT greatest(0, (SELECT max(id) FROM outbox), (SELECT max(id) FROM outbox_missed),
            (SELECT max(id) FROM outbox_provisional)), (1000000 * extract(epoch FROM now()))::bigint";
        let row = session.query_one(Statement::new(sql)).await?;
        Ok(Goal { last_id: row.try_get(0)?, time_us: row.try_get(1)? })
    }

    /// Returns whether all of the rows have been applied or have missed.
    ///
    /// # Errors
    /// Fails if nothing more can be done, but some rows have been set aside, or lack a permission or a destination.
    pub async fn is_reached(&self, session: &Session, frontier: &Frontier) -> Result<bool, Error> {
        if frontier.poll(session, 1).await?.ids.first().is_some_and(|id| *id <= self.last_id) {
            return Ok(false);
        }
        // An error from before the start may no longer apply.
        let sql = format!(
            "{HEADS} SELECT bool_and(coalesce(1000000 * extract(epoch FROM last_error_at) >= $2, false))
            FROM heads WHERE id <= $1"
        );
        match session.query_one(Statement::new(sql).bind(self.last_id).bind(self.time_us)).await?.try_get(0)? {
            Some(false) => Ok(false),
            Some(true) => match Backlog::read(session, frontier).await?.refused {
                Some((id, error)) => Err(Error::RowsWait { id, error }),
                None => Ok(false),
            },
            None => self.confirm(session).await,
        }
    }

    /// Looks at all rows at once, because another relay can move one between the ready and the waiting rows.
    async fn confirm(&self, session: &Session) -> Result<bool, Error> {
        let sql = "SELECT (SELECT min(id) FROM outbox) <= $1,
            (SELECT count(*) FROM outbox_failed WHERE 1000000 * extract(epoch FROM failed_at) >= $2)";
        let row = session.query_one(Statement::new(sql).bind(self.last_id).bind(self.time_us)).await?;
        match (row.try_get(0)?, row.try_get::<_, i64>(1)?) {
            (Some(true), _) => Ok(false),
            (_, 0) => Ok(true),
            (_, rows) => Err(Error::RowsFailed { schema: session.schema.0.clone(), rows: rows.cast_unsigned() }),
        }
    }
}
