//! The outbox's tables and functions, and the SQL that creates or upgrades them.

use dwell_proto::api::reserved_headers::{self, DELAYS, DUE_TIMES, X_DELAY};

use crate::database::Database;
use crate::error::{Error, SUPERSEDED};

/// The value of `outbox_version()`. Any change to the SQL that [`Schema::sql`] returns must raise it.
pub(crate) const VERSION: i32 = 5;

/// The columns that an application can set.
pub(crate) const COLUMNS: &str = "id, created_at, action, queue, message_id, delay, due_at,
        exchange, routing_key, body, headers, content_type, priority, group_key, dedupe_id, on_conflict, ttl,
        calendar, time_zone, working_time, working_days, correlation_id, reply_to, is_unique, max_wait, expires_at";

/// An expression for the reason why a row with those columns is invalid.
const PROBLEM: &str = "{schema}.outbox_problem(
        created_at, action, queue, message_id, delay, due_at, exchange, routing_key, octet_length(body), headers,
        content_type, priority, group_key, dedupe_id, on_conflict, ttl, calendar, time_zone, working_time, working_days,
        correlation_id, reply_to, is_unique, max_wait, expires_at
    )";

/// The name of the PostgreSQL schema that holds an outbox.
#[derive(Debug, Clone)]
pub struct Schema(pub(crate) String);

impl Schema {
    /// Accepts 1 to 63 lowercase letters, digits and underscores.
    pub fn new(name: &str) -> Result<Schema, Error> {
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if is_plain && (1..=63).contains(&name.len()) {
            Ok(Schema(name.into()))
        } else {
            Err(Error::SchemaName(name.into()))
        }
    }

    /// Returns one statement that creates the outbox, upgrades an older one, and leaves a current one alone.
    pub fn sql(&self) -> String {
        let sql = include_str!("sql/init.sql")
            .replace("{upgrade}", include_str!("sql/upgrade.sql"))
            .replace("{tables}", include_str!("sql/tables.sql"))
            .replace("{functions}", include_str!("sql/functions.sql"))
            .replace("{known_headers}", &literals(reserved_headers::known()))
            .replace("{delay_headers}", &literals(DELAYS.into_iter().chain([X_DELAY])))
            .replace("{due_time_headers}", &literals(DUE_TIMES))
            .replace("{superseded}", SUPERSEDED)
            .replace("{version}", &VERSION.to_string());
        self.expand(&sql)
    }

    /// Runs [`Schema::sql`].
    ///
    /// # Errors
    /// Fails with [`Error::Busy`] if an upgrade cannot lock the tables within two seconds. Nothing has changed then.
    pub async fn initialize(&self, database: &Database) -> Result<(), Error> {
        let connection = database.connect().await?;
        connection.client.batch_execute(&self.sql()).await.map_err(|error| match error.code() {
            Some(&tokio_postgres::error::SqlState::LOCK_NOT_AVAILABLE) => Error::Busy(self.0.clone()),
            _ => error.into(),
        })
    }

    /// Fills in the placeholders `{problem}`, `{columns}` and `{schema}`.
    pub(crate) fn expand(&self, sql: &str) -> String {
        sql.replace("{problem}", PROBLEM).replace("{columns}", COLUMNS).replace("{schema}", &format!("\"{}\"", self.0))
    }
}

/// Returns a list of SQL strings. The texts must need no escaping.
fn literals(texts: impl IntoIterator<Item = &'static str>) -> String {
    Vec::from_iter(texts.into_iter().map(|text| format!("'{text}'"))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_name_needs_no_escaping() {
        assert!(Schema::new("shop_2").is_ok());
        assert!(["", "a\"b", "Shop"].iter().all(|name| Schema::new(name).is_err()));
    }
}
