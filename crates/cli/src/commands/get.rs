//! `dwell get`: shows messages with their history, even after they have left the queue.

pub(super) mod event;
mod other_queues;
mod render;
mod search;

use std::collections::BTreeMap;

use clap::Args;
use dwell_client::{Client, Error, Handle, History, HistoryEvent, StoredMessage};
use futures::{Stream, StreamExt as _, stream};

use self::other_queues::OtherQueues;
use self::render::Report;
use super::delay_queues;
use crate::arguments::{GlobalArguments, ReadArguments, target};
use crate::output::{self, OutputFormat};

/// The "Exit status" help text for `dwell get`.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  The message is in the queue or in its history
  1  The queue has no record of the message";

#[derive(Debug, Args)]
pub struct GetArguments {
    /// Any queue that the job has been in, or a message handle [default: with --message-id, all queues]
    #[arg(value_name = "QUEUE|HANDLE", required_unless_present = "message_id")]
    queue: Option<String>,
    /// Sequence number of the message
    sequence: Option<String>,
    /// Show all messages with this message ID, oldest first
    #[arg(long, visible_alias = "id", value_name = "ID", conflicts_with = "sequence")]
    message_id: Option<String>,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: GetArguments) -> anyhow::Result<()> {
    let client = arguments.read.client(global)?;
    let GetArguments { queue, sequence, message_id, .. } = arguments;
    if let Some(id) = &message_id {
        let queues = match queue {
            Some(queue) => {
                delay_queues::note_message(global.output, &client, &queue, id).await?;
                vec![queue]
            }
            None => search::queues_with_id(&client, id, global.output).await?,
        };
        for (index, queue) in queues.iter().enumerate() {
            if index > 0 && global.output == OutputFormat::Table {
                output::line("")?;
            }
            show(global, &client, queue, client.messages_by_id(queue, id), client.history(queue, id)).await?;
        }
        return Ok(());
    }
    let handle = target::handle(global.namespace(), &queue.unwrap_or_default(), sequence.as_ref())?;
    let stored = stream::iter([client.get_message(&handle).await]);
    show(global, &client, &handle.queue, stored, client.history_by_handle(&handle)).await
}

/// Prints the stored messages and those that only the history knows, in sequence order.
async fn show(
    global: &GlobalArguments,
    client: &Client,
    queue: &str,
    mut stored: impl Stream<Item = Result<StoredMessage, Error>> + Unpin,
    history: impl Future<Output = Result<History, Error>>,
) -> anyhow::Result<()> {
    // Read the queue before the history, so that a message that is missing from the queue has its ending recorded.
    let (mut next, not_found) = match stored.next().await.transpose() {
        Err(Error::NotFound(reason)) => (None, Some(reason)),
        first => (first?, None),
    };
    let history = history.await?;
    if let Some(reason) = not_found.filter(|_| history.events.is_empty()) {
        let message = format!("{reason}: {}", render::no_record(&history));
        return Err(Error::NotFound(dwell_client::Failure { message, ..reason }).into());
    }
    let mut recorded = BTreeMap::<u64, Vec<&HistoryEvent>>::new();
    for event in &history.events {
        recorded.entry(event.sequence).or_default().push(event);
    }
    if global.output == OutputFormat::Table
        && let Some(summary) = render::summarize_replaced(&mut recorded, history.truncated)
    {
        output::line(summary)?;
        output::line("")?;
    }
    let sequence_of = |stored: &StoredMessage| stored.handle.as_ref().map_or(0, |handle| handle.sequence);
    loop {
        let oldest = next.iter().map(sequence_of).chain(recorded.keys().next().copied()).min();
        let Some(sequence) = oldest else { return Ok(()) };
        let handle = Handle { namespace: global.namespace().to_owned(), queue: queue.to_owned(), sequence };
        let other_queues = OtherQueues::new(client.job_history(&handle).await?, &handle);
        let report = Report {
            handle,
            other_queues,
            stored: next.take_if(|stored| sequence_of(stored) == sequence),
            events: recorded.remove(&sequence).unwrap_or_default(),
            history: &history,
        };
        output::record(global.output, &report.rows(), report.to_json())?;
        if report.stored.is_some() {
            next = stored.next().await.transpose()?;
        }
        if global.output == OutputFormat::Table && (next.is_some() || !recorded.is_empty()) {
            output::line("")?;
        }
    }
}
