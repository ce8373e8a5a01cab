//! Notes about the messages that wait in delay queues, which commands on the destination queue do not cover.

use dwell_client::{Client, DelayQueue, Error};
use futures::StreamExt as _;

use crate::output::{self, OutputFormat};

/// The maximum number of delay queues that a note names.
const NAMED_MAX: usize = 5;

/// Returns the delay queues that feed `queue`, or all if it is empty. Prints a note if there are too many to list.
pub async fn list(format: OutputFormat, client: &Client, queue: &str) -> Result<Vec<DelayQueue>, Error> {
    let listed = client.list_delay_queues(queue).await?;
    if listed.truncated {
        let count = listed.delay_queues.len();
        output::notice(format, &format!("only the first {count} delay queues were checked; see `dwell queue list`"));
    }
    Ok(listed.delay_queues)
}

/// Describes the number of messages in a listed delay queue, which is 0 only if the user may not see it.
pub fn counted(messages: u64) -> String {
    if messages == 0 { "messages".to_owned() } else { output::plural(messages, "message") }
}

/// Names the delay queues whose messages are missing from the counts of `queue`, or of all queues if it is empty.
pub async fn note_uncounted(format: OutputFormat, client: &Client, queue: &str) -> Result<(), Error> {
    let delay_queues = list(format, client, queue).await?;
    let Some(first) = delay_queues.first() else { return Ok(()) };
    let describe = |it: &DelayQueue| format!("`{}` holds {}", it.name, counted(it.messages));
    let mut parts: Vec<_> = delay_queues.iter().take(NAMED_MAX).map(describe).collect();
    if delay_queues.len() > NAMED_MAX {
        parts.push(format!("and {} more", delay_queues.len() - NAMED_MAX));
    }
    let parts = parts.join(", ");
    let command = format!("dwell list {}", first.name);
    output::notice(format, &format!("messages in delay queues are not counted as due: {parts}; run `{command}`"));
    Ok(())
}

/// Names the delay queues of `queue` that hold a message with this ID.
pub async fn note_message(format: OutputFormat, client: &Client, queue: &str, id: &str) -> Result<(), Error> {
    for DelayQueue { name, .. } in list(format, client, queue).await? {
        let holds = match client.messages_by_id(&name, id).next().await {
            None | Some(Err(Error::NotFound(_))) => continue,
            Some(Ok(_)) => "holds",
            Some(Err(Error::PermissionDenied(_))) => "may hold",
            Some(Err(error)) => return Err(error),
        };
        let command = format!("dwell get {name} --message-id {id}");
        output::notice(format, &format!("delay queue `{name}` {holds} this message for `{queue}`; run `{command}`"));
    }
    Ok(())
}
