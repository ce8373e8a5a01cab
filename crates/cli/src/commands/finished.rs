//! `dwell finished`: lists the jobs that have left a queue.

use anyhow::ensure;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use dwell_client::{FinishedJob, HistoryEventKind};
use dwell_http::resources;
use serde_json::{Value, json};

use super::get::render::disposition_text;
use crate::arguments::{GlobalArguments, ReadArguments, one_of_matching};
use crate::output::render::value_name;
use crate::output::{self, Listed, body_text};
use crate::time::format_time_ms;

#[derive(Debug, Args)]
pub struct FinishedArguments {
    /// Queue name
    queue: String,
    /// Select jobs that ended this way (repeatable)
    #[arg(long = "outcome", value_name = "OUTCOME", value_parser = one_of_matching(ends_job))]
    outcomes: Vec<HistoryEventKind>,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 100, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    read: ReadArguments,
}

fn ends_job(kind: HistoryEventKind) -> bool {
    kind >= HistoryEventKind::Acknowledged
}

pub async fn run(global: &GlobalArguments, arguments: FinishedArguments) -> anyhow::Result<()> {
    let FinishedArguments { queue, outcomes, limit, read } = arguments;
    let found = read.client(global)?.finished_jobs(&queue, &outcomes, limit).await?;
    let remedy = format!("`dwell queue update {queue} --history all` records every job from now on");
    ensure!(found.enabled, "queue `{queue}` records no history, so its finished jobs are unknown; {remedy}");
    output::list(global.output, &found.jobs)?;
    if !found.next_page_token.is_empty() {
        output::notice(global.output, "there may be older jobs; raise --limit to see them");
    } else if !found.complete {
        output::notice(global.output, &format!("the history reaches back to {}", format_time_ms(found.since_ms)));
    }
    if !found.all_messages {
        output::notice(global.output, &format!("jobs without an ID may be missing; {remedy}"));
    }
    Ok(())
}

impl Listed<6> for FinishedJob {
    const COLUMNS: [&str; 6] = ["finished at", "sequence", "message id", "outcome", "attempts", "last error"];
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_zero_is_rejected_and_the_help_lists_only_valid_outcomes() {
        let mut command = FinishedArguments::augment_args(clap::Command::new("finished"));
        assert!(command.render_help().to_string().contains("evicted"));
        let accepts = |flag: &str| command.clone().try_get_matches_from(["finished", "jobs", flag]).is_ok();
        assert_eq!(["--limit=0", "--limit=1"].map(accepts), [false, true]);
        assert_eq!(["--outcome=delivered", "--outcome=acknowledged"].map(accepts), [false, true]);
    }
}
