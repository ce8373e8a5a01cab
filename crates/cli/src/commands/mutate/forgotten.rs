//! The conclusion of `recall --forget-history`, which succeeds if nothing of the jobs is left.

use anyhow::{Context as _, bail, ensure};
use dwell_client::{Client, Error, Handle, MessageState, MutationOutcome, MutationProgress, MutationResult};
use dwell_proto::v1::HistoryGap;
use serde_json::json;

use super::scope::ScopeArguments;
use super::verb::Verb;
use crate::output::render::handle_text;
use crate::output::{self, OutputFormat};

const UNCONFIRMED: &str = "the history is forgotten, but the job may still be stored in another queue";

/// The last place of the job with the selected ID, according to its history.
pub enum LastPlace {
    /// The recall selects no ID, or the queue has no history of it.
    Unrecorded,
    /// The user may not read the history.
    Denied,
    At(Handle),
}

/// Looks up a job before its recall. A queue remembers only its latest outcomes, so the recall may not name the job, and
/// it deletes the events that do.
pub async fn last_place(client: &Client, scope: &ScopeArguments) -> Result<LastPlace, Error> {
    let (Some(queue), Some(message_id)) = (&scope.queue, &scope.message_id) else { return Ok(LastPlace::Unrecorded) };
    let last_stage = match client.job_history_by_id(queue, message_id).await {
        Ok(mut history) => history.stages.pop(),
        Err(Error::NotFound(_)) => None,
        Err(Error::PermissionDenied(_)) => return Ok(LastPlace::Denied),
        Err(error) => return Err(error),
    };
    Ok(last_stage.and_then(|stage| stage.handle).map_or(LastPlace::Unrecorded, LastPlace::At))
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
    last_place: LastPlace,
) -> anyhow::Result<()> {
    use MutationOutcome::{Discarded, Expired, Gone};
    let moved = results.iter().filter(|result| matches!(result.outcome, Discarded | Expired | Gone));
    let unnamed = match &last_place {
        _ if !results.is_empty() => None,
        LastPlace::Unrecorded => None,
        LastPlace::Denied => bail!("{UNCONFIRMED}; checking that needs the browse permission"),
        LastPlace::At(handle) => Some(handle),
    };
    for handle in moved.map(|result| &result.handle).chain(unnamed) {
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
