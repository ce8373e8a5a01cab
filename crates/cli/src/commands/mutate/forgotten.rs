//! The conclusion of `recall --forget-history`, which succeeds if nothing of the jobs is left.

use anyhow::{Context as _, bail, ensure};
use dwell_client::{Client, Handle, MessageState, MutationOutcome, MutationProgress, MutationResult};
use dwell_proto::v1::HistoryGap;
use serde_json::json;

use super::scope::ScopeArguments;
use super::verb::Verb;
use crate::output::render::handle_text;
use crate::output::{self, OutputFormat};

const UNCONFIRMED: &str = "the history is forgotten, but the job may still be stored in another queue";

/// Returns the last place of the job with the selected ID. A queue remembers only its latest outcomes, so the recall may
/// not name the job, and it deletes the events that do.
pub async fn last_place(client: &Client, scope: &ScopeArguments) -> Option<Handle> {
    let history = client.job_history_by_id(scope.queue.as_ref()?, scope.message_id.as_ref()?).await.ok()?;
    history.stages.into_iter().next_back()?.handle
}

/// Returns `true` unless a result shows that its message is still stored, or that its handle names no job.
pub fn have_left(results: &[MutationResult], is_by_id: bool) -> bool {
    results.iter().all(|result| match result.outcome {
        MutationOutcome::Routed | MutationOutcome::Unspecified => false,
        // An ID also selects the replacement.
        MutationOutcome::Replaced | MutationOutcome::Unknown => is_by_id,
        outcome => !Verb::Recall.is_skipped(outcome),
    })
}

/// Reports success for jobs that have left the queue, unless their history leads to a message in another one.
pub async fn conclude_named(
    format: OutputFormat,
    client: &Client,
    results: &[MutationResult],
    last_place: Option<Handle>,
) -> anyhow::Result<()> {
    use MutationOutcome::{Discarded, Expired, Gone};
    let moved = results.iter().filter(|result| matches!(result.outcome, Discarded | Expired | Gone));
    for handle in moved.map(|result| &result.handle).chain(last_place.iter().filter(|_| results.is_empty())) {
        for stage in client.job_history(handle).await.context(UNCONFIRMED)?.stages {
            ensure!(stage.gap() != HistoryGap::Denied, "{UNCONFIRMED}, which you may not browse");
            if let Some(stored) = stage.handle.as_ref().filter(|_| stage.state() != MessageState::Unspecified) {
                let stored = handle_text(stored);
                bail!("the history is forgotten, but the job is still stored as {stored}; recall it in the same way");
            }
        }
    }
    let text = if results.is_empty() {
        "no message in the queue has this ID; any history of it is forgotten"
    } else {
        "history forgotten"
    };
    print(format, text, true)
}

/// Reports what a complete bulk recall has forgotten.
pub fn conclude_matching(format: OutputFormat, last: &MutationProgress, is_by_id: bool) -> anyhow::Result<()> {
    const REST: &str = "for a job that has finished or was replaced, use --message-id";
    match (is_by_id, last.mutated) {
        (true, _) => print(format, "history forgotten", true),
        (false, 0) => print(format, &format!("no history forgotten, because no message matches; {REST}"), false),
        (false, _) => print(format, &format!("history of the recalled messages forgotten; {REST}"), true),
    }
}

fn print(format: OutputFormat, text: &str, is_forgotten: bool) -> anyhow::Result<()> {
    output::print(format, text, json!({ "history_forgotten": is_forgotten }))
}
