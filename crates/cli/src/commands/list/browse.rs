//! Reads the messages of one queue in order, and only as many as are listed.

use std::future::ready;
use std::time::Duration;

use dwell_client::{BrowseOptions, Client, Error, ErrorReason, Filter, MessageState, StoredMessage};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::render::{Details, Printer};
use crate::output::{self, OutputFormat};

type Messages = BoxStream<'static, Result<StoredMessage, Error>>;

/// The time without a match after which the user is told why nothing appears.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// The states in the order in which they are listed by default.
const ALL_STATES: [MessageState; 5] =
    [MessageState::Leased, MessageState::Ready, MessageState::Scheduled, MessageState::Retained, MessageState::Failed];

fn or_all(states: &[MessageState]) -> Vec<MessageState> {
    if states.is_empty() { ALL_STATES.to_vec() } else { states.to_vec() }
}

/// Returns the messages that match `filter`, state by state.
pub fn matching(
    client: &Client,
    queue: &str,
    states: &[MessageState],
    filter: Filter,
    page_size: u32,
    details: Details,
) -> Messages {
    let options = BrowseOptions::default().page_size(page_size).with_bodies(details.with_bodies).filter(filter);
    let by_state: Vec<Messages> =
        or_all(states).into_iter().map(|state| client.browse(queue, state, options.clone())).collect();
    stream::iter(by_state).flatten().boxed()
}

/// Returns the messages with an ID, oldest first.
pub fn with_id(client: &Client, queue: &str, states: &[MessageState], id: &str) -> Messages {
    let states = or_all(states);
    client
        .messages_by_id(queue, id)
        .filter(|found| ready(!matches!(found, Err(error) if error.reason() == Some(ErrorReason::MessageNotFound))))
        .try_filter(move |stored| ready(states.contains(&stored.state())))
        .boxed()
}

async fn next(messages: &mut Messages, format: OutputFormat) -> Result<Option<StoredMessage>, Error> {
    loop {
        if let Ok(next) = tokio::time::timeout(NOTICE_INTERVAL, messages.try_next()).await {
            return next;
        }
        output::notice(format, "still reading; with a filter, this can take minutes in a large queue");
    }
}

/// Prints the first `limit` messages.
pub async fn print(mut printer: Printer, mut messages: Messages, limit: u32) -> anyhow::Result<()> {
    let mut listed = 0;
    while listed < limit {
        let Some(stored) = next(&mut messages, printer.format).await? else { break };
        printer.add(stored)?;
        listed += 1;
    }
    printer.finish()?;

    if listed == limit {
        output::notice(printer.format, "there may be more; raise --limit to see them, or add --total to count them");
    } else if listed == 0 && printer.format == OutputFormat::Table {
        output::line("no messages found")?;
    }
    Ok(())
}
