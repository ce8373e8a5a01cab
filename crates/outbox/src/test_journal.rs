//! The journal of an outbox that tests share. Each test has a new namespace, which knows no earlier producer.

use dwell_client::Client;

use crate::error::Error;
use crate::lease::LOCK_JOURNAL;
use crate::session::{Session, Statement};

/// The start of a test's producer ID. That of a real cluster starts with `outbox-`.
const PREFIX: &str = "test-";

/// Gives the journal the producer of the client's namespace, in place of an earlier test's.
///
/// A real cluster's journal is left alone, because its rows would be lost with the test server.
pub(crate) async fn adopt(session: &Session, client: &Client) -> Result<(), Error> {
    let cluster_id = client.leader_status().await?.cluster_id;
    let group_id = client.describe_namespace(client.namespace()).await?.group_id;
    // One test can have several outboxes, or create its outbox again.
    let outbox_id: String = session.query_one(Statement::new("SELECT outbox_id()")).await?.try_get(0)?;
    let producer_id = format!("{PREFIX}{cluster_id}-{group_id}-{outbox_id}");

    let delete = format!("DELETE FROM outbox_journal WHERE starts_with(producer_id, '{PREFIX}') AND producer_id <> $1");
    let create = "INSERT INTO outbox_journal (producer_id) SELECT $1 WHERE NOT EXISTS (SELECT FROM outbox_journal)";
    let statements = vec![
        Statement::new(LOCK_JOURNAL),
        Statement::new(delete).bind(producer_id.clone()),
        Statement::new(create).bind(producer_id.clone()),
        Statement::new("SELECT bool_and(producer_id = $1) FROM outbox_journal").bind(producer_id),
    ];

    let is_adopted: bool = session.transact_one(statements).await?.try_get(0)?;
    if is_adopted { Ok(()) } else { Err(Error::NotForTests(session.schema.0.clone())) }
}
