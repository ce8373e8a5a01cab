//! The rows that Dwell could not apply, and their retry.
//!
//! Later rows do not wait for a failed one. Before a later row for the same message disappears, it therefore marks the
//! failed row as overtaken, and a retry does not send that row again.

use crate::database::Database;
use crate::error::Error;
use crate::schema::Schema;
use crate::session::{Session, Statement};

/// The numbers of failed rows, by what a retry did with them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retried {
    /// The rows that returned to the outbox.
    pub retried: u64,
    /// The rows that were deleted, because a later row recalled their message.
    pub recalled: u64,
    /// The rows that stay, because they are invalid or would undo a later row.
    pub kept: u64,
}

/// Returns the failed rows to the outbox in one transaction, with their original order and due times.
pub async fn retry(database: Database, schema: Schema) -> Result<Retried, Error> {
    let session = Session::new(database, schema);
    session.identify().await?;
    let later = "SELECT id, action, queue, message_id, on_conflict FROM outbox
        UNION ALL SELECT id, action, queue, message_id, NULL FROM outbox_missed
        UNION ALL SELECT id, action, queue, message_id, NULL FROM outbox_failed WHERE action = 'recall'";
    let requeue = Statement::new(session.schema.expand(include_str!("sql/retry.sql")));
    // The relay could otherwise add a failed row between the two steps, or mark one that has just left.
    let lock = Statement::new("LOCK TABLE outbox_failed IN SHARE ROW EXCLUSIVE MODE");
    let counts = session.transact_one(vec![lock, overtake(later), requeue]).await?;
    let count = |name: &str| counts.try_get(name).map(i64::cast_unsigned);
    let retried = count("retried")?;
    let recalled = count("recalled")?;
    Ok(Retried { retried, recalled, kept: count("total")? - retried - recalled })
}

/// Returns a statement that marks the failed rows which the rows of the query `later` overtake, and counts the latter.
pub(crate) fn overtake(later: &str) -> Statement {
    Statement::new(include_str!("sql/overtake.sql").replace("{later}", later))
}
