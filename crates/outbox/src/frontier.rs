//! Finds the first rows of the outbox without stepping over the deleted ones.
//!
//! While any session holds an old snapshot, PostgreSQL keeps every deleted row in the indexes, so a scan from the start
//! gets slower with each row. A scan from the last ID would miss rows that commit late. Each poll therefore looks up the
//! rows of the transactions that have ended since the previous poll, and scans only the blocks of IDs that have such a
//! row, or one that is still unsent.

use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::error::Error;
use crate::session::{Session, Statement};

/// The interval of scans from the start. They find rows that were copied or edited along with their `transaction_id`.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// The first rows that do not wait.
pub(crate) struct Ready {
    /// Their IDs, in order.
    pub ids: Vec<i64>,
    /// The age of the first, or 0.
    pub age_seconds: f64,
}

/// The result of the previous poll. It needs a few bytes for every 512 rows in the outbox, and usually far less.
#[derive(Default)]
pub(crate) struct Frontier(Mutex<Option<Position>>);

/// The parameters of `sql/poll.sql`, which only PostgreSQL interprets.
#[derive(Clone)]
struct Position {
    server: String,
    snapshot: String,
    blocks: String,
    scanned_at: Instant,
}

impl Frontier {
    /// Makes the next poll scan from the start.
    pub async fn reset(&self) {
        *self.0.lock().await = None;
    }

    /// Returns up to `rows_max` rows. No committed row that precedes one of them is left out.
    pub async fn poll(&self, session: &Session, rows_max: usize) -> Result<Ready, Error> {
        let mut position = self.0.lock().await;
        let previous = position.clone().filter(|previous| previous.scanned_at.elapsed() < FULL_SCAN_INTERVAL);
        let statement = Statement::new(include_str!("sql/poll.sql"))
            .bind(previous.as_ref().map(|previous| previous.server.clone()))
            .bind(previous.as_ref().map(|previous| previous.snapshot.clone()))
            .bind(previous.as_ref().map(|previous| previous.blocks.clone()))
            .bind(rows_max as i64);
        // The server may have crashed, and then uses some transaction IDs again.
        let row = session.query_one(statement).await.inspect_err(|_| *position = None)?;
        *position = Some(Position {
            server: row.try_get("server")?,
            snapshot: row.try_get("snapshot")?,
            blocks: row.try_get("blocks")?,
            scanned_at: previous.map_or_else(Instant::now, |previous| previous.scanned_at),
        });
        Ok(Ready { ids: row.try_get("ids")?, age_seconds: row.try_get::<_, Option<f64>>("age")?.unwrap_or_default() })
    }
}
