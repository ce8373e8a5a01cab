//! Reports the selected messages that a mutation misses, because they still wait in a delay queue.

use anyhow::bail;
use dwell_client::{Client, DelayQueue, Error, MessageState, Selection};

use super::remedy::Invocation;
use super::scope::{FilterArguments, ScopeArguments};
use crate::arguments::GlobalArguments;
use crate::commands::delay_queues;
use crate::errors::received::Received;
use crate::output;

/// A delay queue that holds selected messages, or may do so.
struct Missed {
    text: String,
    is_certain: bool,
}

/// Runs `mutation`, and fails if a delay queue that feeds the queue holds selected messages, or cannot be checked. A
/// dry run only prints a note. So does a mutation that found its ID, if no delay queue is known to hold that ID too.
pub async fn guard(
    global: &GlobalArguments,
    invocation: &Invocation,
    scope: &ScopeArguments,
    filter: &FilterArguments,
    dry_run: bool,
    mutation: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    // Search first, so that the mutation finds a message that leaves its delay queue meanwhile.
    let missed = find(global, invocation, scope, filter).await?;
    let result = mutation.await;
    if missed.is_empty() {
        return result;
    }
    let text = missed.iter().map(|it| it.text.as_str()).collect::<Vec<_>>().join("\n");
    let seems_applied = result.as_ref().err().is_none_or(|error| error.is::<Received>());
    let is_incomplete = scope.message_id.is_none() || missed.iter().any(|it| it.is_certain);
    if seems_applied && is_incomplete && !dry_run {
        bail!(text);
    }
    output::notice(global.output, &text);
    result
}

/// Describes each delay queue that holds selected messages.
async fn find(
    global: &GlobalArguments,
    invocation: &Invocation,
    scope: &ScopeArguments,
    filter: &FilterArguments,
) -> anyhow::Result<Vec<Missed>> {
    let mut missed = Vec::new();
    // A handle or sequence number identifies a message that has already arrived.
    let (Some(queue), Some(_)) = (&scope.queue, filter.selection(scope, global.zone())?) else { return Ok(missed) };
    // For the workers, the job is scheduled. In the delay queue, it is ready and has an earlier due time.
    if !filter.states.is_empty() && !filter.states.contains(&MessageState::Scheduled) {
        return Ok(missed);
    }
    let concerns_due_time = filter.conditions.concern_due_time();
    let conditions = filter.conditions.before_postponement();
    let all = !conditions.are_given() && scope.message_id.is_none();
    let filter = FilterArguments { all, states: Vec::new(), conditions };
    let invocation = Invocation { selectors: filter.words(scope, global.zone())?, ..invocation.clone() };
    let client = global.client()?;
    let delay_queues = match delay_queues::list(global.output, &client, queue).await {
        // The mutation's own error names the permission that it needs.
        Err(Error::PermissionDenied(_)) => Vec::new(),
        listed => listed?,
    };
    for DelayQueue { name, messages } in delay_queues {
        let there =
            ScopeArguments { queue: Some(name.clone()), message_id: scope.message_id.clone(), ..Default::default() };
        let Some(selection) = filter.selection(&there, global.zone())? else { continue };
        let (holds, is_certain) = if filter.all {
            (format!("holds {}", delay_queues::counted(messages)), true)
        } else {
            match count(&client, selection).await {
                Ok(0) | Err(Error::NotFound(_)) => continue,
                Ok(count) => (format!("holds {}", output::plural(count, "matching message")), true),
                Err(Error::PermissionDenied(_)) => ("may hold matching messages".to_owned(), false),
                Err(error) => return Err(error.into()),
            }
        };
        // No command selects by the time at which a job leaves its delay queue.
        let advice = if concerns_due_time {
            format!("; their due times in `{queue}` may match, so check them with {}", invocation.list(&name))
        } else {
            invocation.for_delay_queue(&name)
        };
        let text = format!("delay queue `{name}` {holds} for `{queue}`, which this command does not change{advice}");
        missed.push(Missed { text, is_certain });
    }
    Ok(missed)
}

async fn count(client: &Client, selection: Selection) -> Result<u64, Error> {
    Ok(client.recall_matching(selection.dry_run()).await?.finish().await?.matched)
}
