//! Lists the jobs that have left a queue, from its history.

use anyhow::ensure;
use dwell_client::{Client, FinishedJob, HistoryEventKind};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::commands::get::event::disposition_text;
use crate::output::render::value_name;
use crate::output::{self, Listed, OutputFormat, body_text};
use crate::time::format_time_ms;

/// Prints the last `limit` jobs that ended with one of `outcomes`, or with any outcome if it is empty.
pub async fn print(
    format: OutputFormat,
    client: &Client,
    queue: &str,
    outcomes: &[HistoryEventKind],
    limit: u32,
) -> anyhow::Result<()> {
    let found = client.finished_jobs(queue, outcomes, usize::try_from(limit)?).await?;
    let remedy = format!("`dwell queue update {queue} --history all` records every job from now on");
    ensure!(found.enabled, "queue `{queue}` records no history, so its finished jobs are unknown; {remedy}");
    output::list(format, &found.jobs)?;
    if !found.next_page_token.is_empty() {
        output::notice(format, "there may be older jobs; raise --limit to see them");
    } else if !found.complete {
        output::notice(format, &format!("the history reaches back to {}", format_time_ms(found.since_ms)));
    }
    if !found.all_messages {
        output::notice(format, &format!("jobs without an ID may be missing; {remedy}"));
    }
    Ok(())
}

impl Listed<6> for FinishedJob {
    const COLUMNS: [&str; 6] = ["finished at", "sequence", "message id", "state", "attempts", "last error"];
    const EMPTY: &str = "no finished jobs in the history";

    fn row(&self) -> [String; 6] {
        let ending = self.ending.clone().unwrap_or_default();
        let user = if ending.user.is_empty() { String::new() } else { format!(" by {}", ending.user) };
        let disposition = disposition_text(&ending).map(|text| format!(", {text}")).unwrap_or_default();
        [
            format_time_ms(ending.at_ms),
            ending.sequence.to_string(),
            if self.message_id_trimmed { "(unknown)".to_owned() } else { body_text(self.message_id.as_bytes()) },
            format!("{}{user}{disposition}", value_name(ending.kind())),
            if self.attempts == 0 { "-".to_owned() } else { self.attempts.to_string() },
            body_text(self.last_error.as_bytes()),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::FinishedJob::from(self.clone()))
    }
}
