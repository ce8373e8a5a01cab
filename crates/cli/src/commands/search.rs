//! `dwell search`: finds messages in all queues and states.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use dwell_client::{MessageState, SchedulePage, SearchProgress, StoredMessage};
use dwell_http::resources;
use futures::TryStreamExt as _;
use serde_json::json;

use super::matching_schedules;
use crate::arguments::filter::ConditionArguments;
use crate::arguments::{GlobalArguments, ReadArguments, one_of};
use crate::errors::incomplete::Incomplete;
use crate::output::render::{failures_text, handle_text, value_name};
use crate::output::{self, Listed as _, OutputFormat, plural};
use crate::time::format_time_ms;

/// The "Exit status" help text.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  The search is complete, even if nothing matched
  4  Matches may be missing, for example because you may not browse some queues";

const NOTICE_INTERVAL: Duration = Duration::from_secs(2);
/// The number of characters of a body that the table shows.
const BODY_CHARS: usize = 48;

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Queue name [default: all queues]
    queue: Option<String>,
    /// Select messages in this state (repeatable) [default: all states]
    #[arg(long = "state", value_parser = one_of::<MessageState>())]
    states: Vec<MessageState>,
    #[command(flatten)]
    conditions: ConditionArguments,
    /// Maximum number of messages, and of schedules, to list, up to 1000. All matching messages are counted
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: SearchArguments) -> anyhow::Result<()> {
    let SearchArguments { queue, states, conditions, limit, read } = arguments;
    let filter = states.into_iter().fold(conditions.filter(global.zone())?, |filter, state| filter.state(state));
    let client = read.client(global)?;
    let mut updates = client.search(queue.as_deref(), filter, limit).await?;
    let (mut result, mut noticed) = (SearchProgress::default(), Instant::now());
    while let Some(mut update) = updates.try_next().await.context("the search did not finish")? {
        result.messages.append(&mut update.messages);
        result = SearchProgress { messages: result.messages, ..update };
        if !result.done && noticed.elapsed() >= NOTICE_INTERVAL {
            let SearchProgress { examined, total, matched, .. } = result;
            output::notice(global.output, &format!("{examined} of {total} messages checked, {matched} found ..."));
            noticed = Instant::now();
        }
    }
    let schedules = matching_schedules::find(global, &client, queue.as_deref(), &conditions, limit).await?;
    match global.output {
        OutputFormat::Json => {
            let mut value = json!(resources::SearchResult::from(result.clone()));
            value["schedules"] = schedules.schedules.iter().map(|schedule| schedule.to_json()).collect();
            value["has_more_schedules"] = json!(!schedules.next_page_token.is_empty());
            output::line(value)?;
        }
        OutputFormat::Table => {
            print(&result)?;
            print_schedules(&schedules)?;
        }
    }
    if result.queues_denied > 0 {
        let (queues, names) = (plural(result.queues_denied, "queue"), result.denied_names.join(", "));
        return Err(Incomplete(format!("you may not browse {queues} ({names})")).into());
    }
    if result.may_be_incomplete {
        return Err(Incomplete("messages moved between queues during the search".to_owned()).into());
    }
    Ok(())
}

fn print(result: &SearchProgress) -> anyhow::Result<()> {
    let mut table = output::table(&["handle", "state", "due at", "message id", "body", "failures"]);
    table.add_rows(result.messages.iter().map(row));
    let listed = result.messages.len() as u64;
    if listed > 0 {
        output::print_table(&table)?;
    }
    let cut = if listed < result.matched { format!("; {listed} listed") } else { String::new() };
    let (found, queues) = (plural(result.matched, "message"), plural(result.queues_searched, "queue"));
    output::line(format!("{found} found, {queues} searched{cut}"))
}

fn print_schedules(page: &SchedulePage) -> anyhow::Result<()> {
    if page.schedules.is_empty() {
        return Ok(());
    }
    output::line("")?;
    output::list(OutputFormat::Table, &page.schedules)?;
    let more = if page.next_page_token.is_empty() { "" } else { "more than " };
    let found = plural(page.schedules.len() as u64, "schedule");
    output::line(format!("{more}{found} found; {}", matching_schedules::REMEDY))
}

fn row(stored: &StoredMessage) -> [String; 6] {
    let message = stored.message.clone().unwrap_or_default();
    let start: String = String::from_utf8_lossy(&message.body).chars().take(BODY_CHARS).collect();
    let body = if start.contains(char::REPLACEMENT_CHARACTER) {
        format!("({}, binary)", output::bytes_text(stored.body_bytes))
    } else {
        output::body_text(start.as_bytes()) + if (start.len() as u64) < stored.body_bytes { "..." } else { "" }
    };
    [
        stored.handle.as_ref().map(handle_text).unwrap_or_default(),
        value_name(stored.state()).to_owned(),
        format_time_ms(stored.due_at_ms),
        output::body_text(message.message_id.as_bytes()),
        body,
        failures_text(stored),
    ]
}
