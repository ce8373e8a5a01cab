//! The errors that interrupt a relay. An error in one row only sets that row aside, or lets it wait.

use std::time::Duration;

use crate::connect_error::ConnectError;

/// The SQLSTATE with which `outbox_fence` aborts a transaction.
pub(crate) const SUPERSEDED: &str = "DW001";

/// A failure to set up or run the relay.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The schema name is not a plain identifier.
    #[error("the schema name must be 1 to 63 lowercase letters, digits or underscores (got `{0}`)")]
    SchemaName(String),
    /// The connection settings are invalid, or no server accepted them.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A statement failed, or the connection was lost.
    #[error("PostgreSQL")]
    Postgres(#[source] tokio_postgres::Error),
    /// PostgreSQL stopped responding.
    #[error("PostgreSQL did not respond within {0:?}")]
    Timeout(Duration),
    /// The schema has no outbox, or an older one.
    #[error("schema `{0}` has no outbox, or an older one; run `dwell outbox init --apply` as its owner")]
    NotInitialized(String),
    /// The role may not use the schema.
    #[error("the role lacks USAGE on schema `{0}`; see \"Database grants\" in docs/operations/outbox.md")]
    NoUsage(String),
    /// A later version has upgraded the outbox.
    #[error("the outbox has version {found}, but this relay supports only version {supported}; use a newer `dwell`")]
    NewerSchema {
        /// The version of the outbox.
        found: i32,
        /// The version of this relay.
        supported: i32,
    },
    /// Other transactions kept an upgrade from locking the tables.
    #[error(
        "a long transaction is using the outbox in schema `{0}`, so nothing was changed; try again when it has ended"
    )]
    Busy(String),
    /// A row forms no request, because the constraint was removed.
    #[error("row {0} is invalid; run `dwell outbox init --apply` to restore the constraint `outbox_valid`")]
    Unchecked(i64),
    /// Some of the rows that a run was to relay have been set aside.
    #[error("rows moved to {schema}.outbox_failed: {rows}; see their `error`, then run `dwell outbox retry`")]
    RowsFailed {
        /// The schema of the outbox.
        schema: String,
        /// The number of rows.
        rows: u64,
    },
    /// Some of the rows that a run was to relay lack a permission, a queue or an exchange.
    #[error("rows stay in the outbox until Dwell accepts them, starting with row {id}: {error}")]
    RowsWait {
        /// The ID of the oldest such row.
        id: i64,
        /// Dwell's error for it.
        error: String,
    },
    /// A test tried to relay the outbox of a real cluster.
    #[error(
        "`dwell outbox` has relayed the outbox in schema `{0}` to another cluster, so a test must not take its rows; use a \
         database that only tests use, or, if this is one, run `DELETE FROM {0}.outbox_journal`"
    )]
    NotForTests(String),
    /// A call to Dwell failed.
    #[error("Dwell")]
    Dwell(#[from] dwell_client::Error),
    /// The leader cannot tell the time, which delays require.
    #[error("Dwell's leader does not know the cluster time; check `dwell status`")]
    NoClusterTime,
    /// The journal is no longer as this relay left it.
    #[error("another relay, an operator or a crash of PostgreSQL changed the journal")]
    Superseded,
    /// The journal no longer shows which rows have been applied.
    #[error(
        "the journal does not match Dwell's producer `{producer_id}`. Check that this relay has the same Dwell user and \
         namespace as the last one. If you are changing them, a system was restored, or rows were edited while they \
         were sent, follow \"After a restore\" in docs/operations/outbox.md. It ends with \
         `DELETE FROM {schema}.outbox_journal`, after which all rows are sent, even if some were already applied"
    )]
    Diverged {
        /// The schema of the outbox.
        schema: String,
        /// The ID of the durable producer.
        producer_id: String,
    },
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        if error.code().is_some_and(|code| code.code() == SUPERSEDED) {
            Error::Superseded
        } else {
            Error::Postgres(error)
        }
    }
}
