//! Reports the selected messages that a mutation misses, because they still wait in a delay queue.

use anyhow::bail;
use dwell_client::{Client, DelayQueue, Error, Selection};

use super::scope::{FilterArguments, ScopeArguments};
use crate::arguments::GlobalArguments;
use crate::commands::delay_queues;
use crate::errors::received::Received;
use crate::output;

/// Runs `mutation`, and fails if the ID or filter also selects messages in a delay queue that feeds the queue. A dry run
/// only prints a note, and so does `--all`, which means the messages that the queue has now.
pub async fn guard(
    global: &GlobalArguments,
    scope: &ScopeArguments,
    filter: &FilterArguments,
    dry_run: bool,
    mutation: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    // Search first, so that the mutation finds a message that leaves its delay queue meanwhile.
    let missed = find(global, scope, filter).await?;
    let result = mutation.await;
    if missed.is_empty() {
        return result;
    }
    let text = missed.join("\n");
    let seems_applied = result.as_ref().err().is_none_or(|error| error.is::<Received>());
    if seems_applied && !dry_run && !filter.all {
        bail!(text);
    }
    output::notice(global.output, &text);
    result
}

/// Describes each delay queue that holds selected messages.
async fn find(
    global: &GlobalArguments,
    scope: &ScopeArguments,
    filter: &FilterArguments,
) -> anyhow::Result<Vec<String>> {
    let mut missed = Vec::new();
    // A handle or sequence number identifies a message that has already arrived.
    let (Some(queue), Some(_)) = (&scope.queue, filter.selection(scope, global.zone())?) else { return Ok(missed) };
    let client = global.client()?;
    let options = match &scope.message_id {
        Some(id) => format!("--message-id {id}"),
        None if filter.all => "--all".to_owned(),
        None => "FILTER".to_owned(),
    };
    let delay_queues = match delay_queues::list(global.output, &client, queue).await {
        // The mutation's own error names the permission that it needs.
        Err(Error::PermissionDenied(_)) => Vec::new(),
        listed => listed?,
    };
    for DelayQueue { name, messages } in delay_queues {
        let there =
            ScopeArguments { queue: Some(name.clone()), message_id: scope.message_id.clone(), ..Default::default() };
        let Some(selection) = filter.selection(&there, global.zone())? else { continue };
        let matched = if filter.all { Ok(messages) } else { count(&client, selection).await };
        let holds = match matched {
            Ok(0) | Err(Error::NotFound(_)) => continue,
            Ok(count) => format!("holds {}", output::plural(count, "matching message")),
            Err(Error::PermissionDenied(_)) => "may hold matching messages".to_owned(),
            Err(error) => return Err(error.into()),
        };
        missed.push(format!(
            "delay queue `{name}` {holds} for `{queue}`, which this command does not change; to cancel, run \
             `dwell recall {name} {options}`; to deliver now, run `dwell expire {name} {options}`"
        ));
    }
    Ok(missed)
}

async fn count(client: &Client, selection: Selection) -> Result<u64, Error> {
    Ok(client.recall_matching(selection.dry_run()).await?.finish().await?.matched)
}
