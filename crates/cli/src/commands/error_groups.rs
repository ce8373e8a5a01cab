//! `dwell errors`: groups messages by their last error.

use clap::Args;
use dwell_client::{ErrorGroup, MessageState};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, ReadArguments, one_of};
use crate::output::{self, Listed};
use crate::time::format_time_ms;

#[derive(Debug, Args)]
pub struct ErrorsArguments {
    /// Queue name [default: all queues]
    queue: Option<String>,
    /// Read only messages in this state (repeatable) [default: all states]
    #[arg(long = "state", value_parser = one_of::<MessageState>())]
    states: Vec<MessageState>,
    /// Read only messages that wait for another attempt after a failed one
    #[arg(long)]
    retrying: bool,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: ErrorsArguments) -> anyhow::Result<()> {
    let ErrorsArguments { queue, states, retrying, read } = arguments;
    let found = read.client(global)?.error_groups(queue.as_deref(), &states, retrying).await?;
    output::list(global.output, &found.groups)?;
    if found.ungrouped > 0 {
        let rest = output::plural(found.ungrouped, "message");
        output::notice(global.output, &format!("there are too many groups; left out {rest} with other errors"));
    }
    if found.may_be_incomplete {
        output::notice(global.output, "the counts may be too low, because messages moved while they were counted");
    }
    if found.queues_skipped > 0 {
        let queues = output::plural(found.queues_skipped, "queue");
        output::notice(global.output, &format!("skipped {queues} that you may not browse"));
    }
    Ok(())
}

impl Listed<6> for ErrorGroup {
    const COLUMNS: [&str; 6] = ["group", "queue", "messages", "failure", "latest", "error"];
    const EMPTY: &str = "no errors found";

    fn row(&self) -> [String; 6] {
        let latest = self.latest.clone().unwrap_or_default();
        let failure = latest.reason().public_name().map(|reason| format!("{reason} in {}", latest.queue));
        [
            latest.error_group,
            self.queue.clone(),
            self.messages.to_string(),
            failure.unwrap_or_else(|| "retrying".to_owned()),
            format_time_ms(latest.at_ms),
            output::body_text(self.pattern.as_bytes()),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::ErrorGroup::from(self.clone()))
    }
}
