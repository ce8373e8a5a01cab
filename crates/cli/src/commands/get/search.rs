//! Finds the queues that know a message ID. There is no index across queues, so each one is asked.

use dwell_client::{Client, Error, ErrorReason, Failure};
use futures::{StreamExt as _, stream};

use crate::output::{self, OutputFormat};

/// The number of queues that are searched at a time.
const CONCURRENCY: usize = 16;

/// Returns the queues that hold a message with this ID or have one in their history. Fails if there is none.
pub async fn queues_with_id(client: &Client, id: &str, format: OutputFormat) -> Result<Vec<String>, Error> {
    let mut answers = stream::iter(client.list_queues("").await?)
        .map(|queue| async move { (knows(client, &queue.name, id).await, queue.name) })
        .buffered(CONCURRENCY);
    let mut found = Vec::new();
    let mut denied = 0;
    while let Some((answer, queue)) = answers.next().await {
        match answer {
            Ok(true) => found.push(queue),
            // A queue may have been deleted since it was listed.
            Ok(false) | Err(Error::NotFound(_)) => {}
            Err(Error::PermissionDenied(_)) => denied += 1,
            Err(error) => return Err(error),
        }
    }
    if denied > 0 {
        output::notice(format, &format!("skipped {} that you may not read", output::plural(denied, "queue")));
    }
    if found.is_empty() {
        let text = format!("found no record of message ID `{id}`; name a queue to see what period its history covers");
        return Err(Error::NotFound(Failure::new(ErrorReason::MessageNotFound, text)));
    }
    Ok(found)
}

async fn knows(client: &Client, queue: &str, id: &str) -> Result<bool, Error> {
    match client.messages_by_id(queue, id).next().await {
        None | Some(Err(Error::NotFound(_))) => Ok(!client.history(queue, id).await?.events.is_empty()),
        Some(stored) => stored.map(|_| true),
    }
}
