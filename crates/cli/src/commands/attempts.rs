//! `dwell attempts`: shows a job's history in every queue that it has been in.

use clap::Args;
use dwell_client::{HistoryGap, JobStage};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::json;

use super::get::render::event_text;
use crate::arguments::{GlobalArguments, ReadArguments, target};
use crate::output::render::handle_text;
use crate::output::{self, body_text};

#[derive(Debug, Args)]
pub struct AttemptsArguments {
    /// Name of any queue that the job has been in, or a message handle
    #[arg(value_name = "QUEUE|HANDLE")]
    queue: String,
    /// Sequence number of the message
    sequence: Option<String>,
    /// Show the newest message with this message ID
    #[arg(long, visible_alias = "id", value_name = "ID", conflicts_with = "sequence")]
    message_id: Option<String>,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: AttemptsArguments) -> anyhow::Result<()> {
    let AttemptsArguments { queue, sequence, message_id, read } = arguments;
    let client = read.client(global)?;
    let history = match message_id {
        Some(id) => client.job_history_by_id(&queue, &id).await?,
        None => client.job_history(&target::handle(global.namespace(), &queue, sequence.as_ref())?).await?,
    };
    if history.truncated {
        output::notice(global.output, "the history is too long to show in full; pass another handle to see more");
    }
    let text = history.stages.iter().map(stage_text).collect::<Vec<_>>().join("\n\n");
    output::print(global.output, text, json!(resources::JobHistory::from(history)))
}

fn stage_text(stage: &JobStage) -> String {
    let place = stage.handle.as_ref().map_or("another queue".to_owned(), handle_text);
    let mut lines = vec![stage.state().public_name().map_or(place.clone(), |state| format!("{place} ({state})"))];
    lines.extend(gap_text(stage).map(str::to_owned));
    for event in &stage.events {
        lines.push(event_text(event));
        let trace = event.stack_trace.replace('\t', "    ");
        lines.extend(trace.lines().map(|line| format!("    {}", body_text(line.as_bytes()))));
    }
    if let Some(failure) = stage.last_failure.as_ref().filter(|failure| !failure.error.is_empty()) {
        lines.push(format!("last error, in {}: {}", failure.queue, body_text(failure.error.as_bytes())));
    }
    lines.join("\n  ")
}

fn gap_text(stage: &JobStage) -> Option<&'static str> {
    match stage.gap() {
        HistoryGap::Unspecified => stage.events.is_empty().then_some("no recorded events"),
        HistoryGap::Disabled => Some("this queue records no history"),
        HistoryGap::Trimmed => Some("earlier attempts may have been deleted from this queue's history"),
        HistoryGap::QueueDeleted => Some("the queue was deleted with its history"),
        HistoryGap::Denied => Some("you may not browse this queue"),
    }
}
