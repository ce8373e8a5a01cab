//! `dwell browse` and `dwell forecast`: inspect messages without consuming them.

use std::future::ready;
use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use dwell_client::{BrowseOptions, Client, Error, ErrorReason, Forecast, MessageState, StoredMessage};
use dwell_http::resources;
use futures::{Stream, StreamExt, TryStreamExt as _};
use serde_json::json;

use super::delay_queues;
use crate::arguments::filter::ConditionArguments;
use crate::arguments::{GlobalArguments, ReadArguments, one_of};
use crate::output::render::{failures_text, headers_text, value_name};
use crate::output::{self, OutputFormat};
use crate::time::{format_duration_ms, format_time_ms, parse_duration};

/// The largest page size that the API allows.
const PAGE_MAX: usize = 1000;

#[derive(Debug, Args)]
pub struct BrowseArguments {
    /// Queue name
    queue: String,
    /// Select messages in this state (repeatable) [default: all states]
    #[arg(long = "state", value_parser = one_of::<MessageState>())]
    states: Vec<MessageState>,
    #[command(flatten)]
    conditions: ConditionArguments,
    /// Select messages with this message ID
    #[arg(long, visible_alias = "id", value_name = "ID", conflicts_with = "conditions")]
    message_id: Option<String>,
    /// Maximum number of messages to list
    #[arg(long, default_value_t = 100, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    /// Show message headers (always included in JSON output)
    #[arg(long)]
    with_headers: bool,
    /// Show message bodies
    #[arg(long)]
    with_bodies: bool,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn browse(global: &GlobalArguments, arguments: BrowseArguments) -> anyhow::Result<()> {
    let client = arguments.read.client(global)?;
    let states = match &arguments.states[..] {
        [] => &[
            MessageState::Leased,
            MessageState::Ready,
            MessageState::Scheduled,
            MessageState::Retained,
            MessageState::Failed,
        ],
        states => states,
    };
    let page = u32::try_from(arguments.limit.clamp(1, PAGE_MAX))?;
    let filter = arguments.conditions.filter(global.zone())?;
    let options = BrowseOptions::default().page_size(page).with_bodies(arguments.with_bodies).filter(filter);
    let browses = states.iter().map(|state| client.browse(&arguments.queue, *state, options.clone()));
    let mut messages = match &arguments.message_id {
        Some(id) => with_id(&client, &arguments, id, states).boxed_local(),
        None => futures::stream::iter(browses).flatten().boxed_local(),
    };
    let mut shown = Vec::new();
    let mut left = arguments.limit;
    while left > 0 {
        let Some(stored) = messages.next().await else { break };
        let stored = stored?;
        left -= 1;
        match global.output {
            OutputFormat::Json => output::line(json!(resources::Message::from(stored)))?,
            OutputFormat::Table => shown.push(stored),
        }
    }
    match global.output {
        OutputFormat::Json => Ok(()),
        OutputFormat::Table if shown.is_empty() => output::line("no messages found"),
        OutputFormat::Table => {
            output::print_table(&browse_table(&shown, arguments.with_headers, arguments.with_bodies))?;
            if left == 0 { output::line("... there may be more; raise --limit to see them") } else { Ok(()) }
        }
    }
}

/// Returns the messages with an ID that are in one of `states`, oldest first.
fn with_id(
    client: &Client,
    arguments: &BrowseArguments,
    id: &str,
    states: &[MessageState],
) -> impl Stream<Item = Result<StoredMessage, Error>> {
    client
        .messages_by_id(&arguments.queue, id)
        .filter(|found| ready(!matches!(found, Err(error) if error.reason() == Some(ErrorReason::MessageNotFound))))
        .try_filter(move |stored| ready(states.contains(&stored.state())))
        .map_ok(move |mut stored| {
            if !arguments.with_bodies
                && let Some(message) = &mut stored.message
            {
                message.body.clear();
            }
            stored
        })
}

fn browse_table(messages: &[StoredMessage], headers: bool, bodies: bool) -> output::Table {
    let mut titles = vec!["sequence", "state", "due at", "leased until", "priority", "attempt", "message id"];
    titles.extend(["failures", "bytes"]);
    if headers {
        titles.push("headers");
    }
    if bodies {
        titles.push("body");
    }
    let mut table = output::table(&titles);
    for stored in messages {
        let message = stored.message.clone().unwrap_or_default();
        let sequence = stored.handle.as_ref().map_or(0, |handle| handle.sequence);
        let leased = stored.state() == MessageState::Leased;
        let mut row = vec![
            sequence.to_string(),
            value_name(stored.state()).to_owned(),
            format_time_ms(stored.due_at_ms),
            if leased { format_time_ms(stored.lease_deadline_ms) } else { "-".into() },
            message.priority.to_string(),
            stored.attempt.to_string(),
            message.message_id.clone(),
            failures_text(stored),
            stored.body_bytes.to_string(),
        ];
        if headers {
            row.push(headers_text(&message));
        }
        if bodies {
            row.push(output::body_text(&message.body));
        }
        table.add_row(row);
    }
    table
}

#[derive(Debug, Args)]
pub struct ForecastArguments {
    /// Queue name
    queue: String,
    /// Comma-separated list of up to 100 time windows, each measured from now
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',', value_parser = parse_duration)]
    #[arg(default_value = "1m,10m,1h,1d")]
    within: Vec<Duration>,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn forecast(global: &GlobalArguments, arguments: ForecastArguments) -> anyhow::Result<()> {
    let client = arguments.read.client(global)?;
    let forecast = client.forecast(&arguments.queue, &arguments.within).await?;
    output::record(global.output, &forecast_rows(&forecast), json!(resources::Forecast::from(forecast)))?;
    Ok(delay_queues::note_uncounted(global.output, &client, &arguments.queue).await?)
}

fn forecast_rows(forecast: &Forecast) -> Vec<(String, String)> {
    let counts = forecast.counts.unwrap_or_default();
    let mut rows = vec![
        ("leased".to_owned(), counts.leased.to_string()),
        ("ready".to_owned(), counts.ready.to_string()),
        ("scheduled".to_owned(), counts.scheduled.to_string()),
    ];
    rows.extend(forecast.due.iter().map(|due| {
        let about = if due.exact { "" } else { "about " };
        let of_schedules = match due.firings {
            0 => String::new(),
            firings => format!(", plus {firings} from schedules"),
        };
        (format!("due within {}", format_duration_ms(due.horizon_ms)), format!("{about}{}{of_schedules}", due.messages))
    }));
    rows
}

#[cfg(test)]
mod tests {
    use dwell_client::{Due, Handle, Message, QueueCounts};

    use super::*;

    #[test]
    fn a_forecast_marks_estimated_counts() {
        let due = vec![
            Due { horizon_ms: 60_000, messages: 5, exact: true, firings: 2 },
            Due { horizon_ms: 3_600_000, messages: 100_000, exact: false, firings: 0 },
        ];
        let counts = QueueCounts { scheduled: 200_000, ready: 1, leased: 2, bytes: 3, ..Default::default() };
        let forecast = Forecast { counts: Some(counts), due, now_ms: 7 };
        let rows = forecast_rows(&forecast);
        assert_eq!(rows[3], ("due within 1m".to_owned(), "5, plus 2 from schedules".to_owned()));
        assert_eq!(rows[4], ("due within 1h".to_owned(), "about 100000".to_owned()));
    }

    #[test]
    fn browsed_messages_are_one_row_each() {
        let stored = StoredMessage {
            handle: Some(Handle { sequence: 7, ..Default::default() }),
            state: MessageState::Ready.into(),
            body_bytes: 5,
            ..Default::default()
        };
        let table = browse_table(&[stored.clone(), stored.clone()], false, false).to_string();
        assert_eq!(table.lines().count(), 3);
        let header = table.lines().next().unwrap();
        assert!(header.contains("SEQUENCE") && !header.contains("BODY") && !header.contains("HEADERS"), "{header}");

        let headers = [("customer".to_owned(), "4".to_owned()), ("kind".to_owned(), "reminder".to_owned())].into();
        let message = Some(Message { headers, ..Default::default() });
        let table = browse_table(&[StoredMessage { message, ..stored }], true, false).to_string();
        assert!(table.contains("HEADERS") && table.contains("customer=4, kind=reminder"), "{table}");
    }
}
