//! Rows that were relayed to a restored namespace before it was resumed.
//!
//! The relay cannot wait for the pause to end, because its recalls must apply before anything is delivered. But the
//! operator may still discard the restore and try another, so the rows are kept in `outbox_provisional` until then.

use dwell_client::Client;
use futures::future::try_join_all;

use crate::cursor::{Cursor, Cursors};
use crate::error::Error;
use crate::session::{Session, Statement};
use crate::tables::Tables;

/// Returns whether to keep the rows of a batch that has just brought the producers to `cursors`.
pub(crate) async fn is_provisional(client: &Client, cursors: &Cursors) -> Result<bool, Error> {
    // See `Progress::read` for the order.
    let is_paused = client.pause_status(client.namespace()).await?.is_some();
    Ok(is_paused || first_behind(client, cursors).await?.is_some())
}

/// Returns the first cursor whose producer has not come that far in Dwell.
pub(crate) async fn first_behind<'a>(client: &Client, cursors: &'a Cursors) -> Result<Option<&'a Cursor>, Error> {
    let stored = try_join_all(cursors.0.iter().map(|cursor| client.producer(&cursor.producer_id))).await?;
    let mut pairs = cursors.0.iter().zip(stored);
    Ok(pairs.find(|(cursor, stored)| stored.next_sequence < cursor.next_sequence).map(|(cursor, _)| cursor))
}

/// Returns whether Dwell lacks any provisional row, because it is a later restore.
pub(crate) async fn is_any_lost(session: &Session, client: &Client) -> Result<bool, Error> {
    let mut previous: Option<String> = None;
    while let Some(sent) = last_position(session, previous).await? {
        if client.producer(&sent.producer_id).await?.next_sequence < sent.next_sequence {
            return Ok(true);
        }
        previous = Some(sent.producer_id);
    }
    Ok(false)
}

/// Returns the rows that Dwell has lost to the outbox, and deletes the others unless the namespace is still paused.
pub(crate) async fn release(tables: &Tables<'_>, client: &Client, cursors: &Cursors) -> Result<(), Error> {
    let mut previous: Option<String> = None;
    while let Some(sent) = last_position(tables.session, previous).await? {
        let Progress { is_paused, next_sequence } = Progress::read(client, &sent.producer_id).await?;
        let stored = Cursor { producer_id: sent.producer_id, next_sequence };
        if !is_paused || stored.next_sequence < sent.next_sequence {
            while tables.release_provisional(cursors, &stored, is_paused).await? {}
        }
        previous = Some(stored.producer_id);
    }
    Ok(())
}

/// Returns the position after the last provisional row of the producer whose ID precedes `before`, or is the last.
async fn last_position(session: &Session, before: Option<String>) -> Result<Option<Cursor>, Error> {
    let sql = "SELECT producer_id, next_sequence FROM outbox_provisional WHERE producer_id < $1 OR $1 IS NULL
        ORDER BY producer_id DESC, next_sequence DESC LIMIT 1";
    session.transact(vec![Statement::new(sql).bind(before)]).await?.first().map(Cursor::decode).transpose()
}

/// The state of a producer and its namespace in Dwell.
struct Progress {
    is_paused: bool,
    next_sequence: u64,
}

impl Progress {
    async fn read(client: &Client, producer_id: &str) -> Result<Progress, Error> {
        // In the other order, the producer of a discarded restore could be paired with the resume of the next one.
        let is_paused = client.pause_status(client.namespace()).await?.is_some();
        Ok(Progress { is_paused, next_sequence: client.producer(producer_id).await?.next_sequence })
    }
}
