//! Runs transactions in a way that works through a transaction pooler, and that its other clients cannot notice.
//!
//! Nothing outlasts a transaction: no setting, lock, listener or named statement. All statements of a transaction are
//! sent at once, with their `COMMIT`, so a stalled relay rarely holds a lock or a pooled connection.

use std::time::Duration;

use futures::future::{join_all, maybe_done};
use futures::{FutureExt as _, TryFutureExt as _, poll};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::database::{Connection, Database};
use crate::error::Error;
use crate::schema::{Schema, VERSION};

/// The time after which an unresponsive connection is replaced.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// An SQL statement with its parameters.
pub(crate) struct Statement {
    sql: String,
    parameters: Vec<(Box<dyn ToSql + Send + Sync>, Type)>,
}

impl Statement {
    pub fn new(sql: impl Into<String>) -> Statement {
        Statement { sql: sql.into(), parameters: Vec::new() }
    }

    /// Adds the next parameter, which must be a `bigint`, `text` or `boolean`, or an array of one of the first two.
    pub fn bind<T: ToSql + Send + Sync + 'static>(mut self, value: T) -> Statement {
        let kind =
            [Type::INT8, Type::TEXT, Type::BOOL, Type::INT8_ARRAY, Type::TEXT_ARRAY].into_iter().find(T::accepts);
        debug_assert!(kind.is_some(), "unsupported parameter in {}", self.sql);
        self.parameters.push((Box::new(value), kind.unwrap_or(Type::TEXT)));
        self
    }

    async fn run(&self, client: &Client) -> Result<Vec<Row>, tokio_postgres::Error> {
        let parameters = self.parameters.iter().map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()));
        client.query_typed(&self.sql, &Vec::from_iter(parameters)).await
    }
}

/// A connection to the schema of one outbox. It is opened on demand, and replaced after an error.
pub(crate) struct Session {
    database: Database,
    pub schema: Schema,
    begin: String,
    connection: Mutex<Option<Connection>>,
}

impl Session {
    pub fn new(database: Database, schema: Schema) -> Session {
        let begin = schema.expand(include_str!("sql/begin.sql"));
        Session { database, schema, begin, connection: Mutex::new(None) }
    }

    /// Checks the version of the outbox, and returns a name that other outboxes do not have.
    pub async fn identify(&self) -> Result<String, Error> {
        // PostgreSQL would skip the schema, as if it were empty.
        let usage = Statement::new("SELECT has_schema_privilege(to_regnamespace(quote_ident($1))::oid, 'USAGE')");
        if self.query_one(usage.bind(self.schema.0.clone())).await?.try_get::<_, Option<bool>>(0)? == Some(false) {
            return Err(Error::NoUsage(self.schema.0.clone()));
        }
        let sql = "SELECT outbox_version(), current_database()::text, outbox_id()";
        let row = match self.query_one(Statement::new(sql)).await {
            Err(Error::Postgres(error))
                if error.code() == Some(&tokio_postgres::error::SqlState::UNDEFINED_FUNCTION) =>
            {
                return Err(Error::NotInitialized(self.schema.0.clone()));
            }
            result => result?,
        };
        match row.try_get(0)? {
            VERSION => Ok(format!("{}.{}-{}", row.try_get::<_, &str>(1)?, self.schema.0, row.try_get::<_, &str>(2)?)),
            ..VERSION => Err(Error::NotInitialized(self.schema.0.clone())),
            found => Err(Error::NewerSchema { found, supported: VERSION }),
        }
    }

    /// Runs a statement that returns one row, or none if the journal has changed.
    pub async fn query_one(&self, statement: Statement) -> Result<Row, Error> {
        self.transact_one(vec![statement]).await
    }

    /// Like [`Session::query_one`], for the last of several statements in one transaction.
    pub async fn transact_one(&self, statements: Vec<Statement>) -> Result<Row, Error> {
        self.transact(statements).await?.pop().ok_or(Error::Superseded)
    }

    /// Runs statements in one transaction, and returns the rows of the last.
    pub async fn transact(&self, statements: Vec<Statement>) -> Result<Vec<Row>, Error> {
        let mut slot = self.connection.lock().await;
        // Taking the connection closes it if this call fails or is cancelled.
        let open = slot.take().filter(|connection| !connection.client.is_closed());
        let transaction = async {
            let connection = match open {
                Some(connection) => connection,
                None => self.database.connect().await?,
            };
            let rows = self.pipeline(&connection.client, &statements).await?;
            *slot = Some(connection);
            Ok(rows)
        };
        timeout(RESPONSE_TIMEOUT, transaction).await.map_err(|_| Error::Timeout(RESPONSE_TIMEOUT))?
    }

    async fn pipeline(&self, client: &Client, statements: &[Statement]) -> Result<Vec<Row>, tokio_postgres::Error> {
        let command = |sql| client.batch_execute(sql).map_ok(|()| Vec::new()).boxed();
        let mut requests = vec![maybe_done(command(&self.begin))];
        requests.extend(statements.iter().map(|statement| maybe_done(statement.run(client).boxed())));
        requests.push(maybe_done(command("COMMIT")));
        // The driver sends a request when it is first polled, so this fixes their order.
        for request in &mut requests {
            let _ = poll!(request);
        }
        join_all(&mut requests).await;
        let results = requests.iter_mut().filter_map(|request| std::pin::Pin::new(request).take_output());
        let mut results = results.collect::<Result<Vec<_>, _>>()?;
        Ok(results.swap_remove(statements.len()))
    }
}
