//! `dwell timeline`: shows a histogram of the messages and schedules that become due.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use dwell_client::{CalendarUnit, Client, Due, Forecast, Timeline, TimelineOptions};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::json;

use super::delay_queues;
use crate::arguments::{GlobalArguments, ReadArguments, SetIfSome, Time, one_of};
use crate::output::{self, OutputFormat};
use crate::time::{format_duration_ms, format_wall_time, parse_duration};

/// The length of the longest bar, in characters.
const BAR_WIDTH: u64 = 30;

#[derive(Debug, Args)]
pub struct TimelineArguments {
    /// Queue name [default: all queues]
    queue: Option<String>,
    /// Start of the time range [default: now]
    #[arg(long, value_name = "TIME")]
    from: Option<Time>,
    /// Length of the time range, which is widened to whole buckets
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1d")]
    span: Duration,
    /// Length of a bucket, in the zone of --time-zone [default: depends on the span]
    #[arg(long, value_parser = one_of::<CalendarUnit>())]
    unit: Option<CalendarUnit>,
    /// Count one queue's messages in windows that all start now, such as 5m,1h, instead of in calendar buckets
    ///
    /// Takes up to 100 windows. A firing counts in those within which its message becomes ready.
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',', value_parser = parse_duration)]
    #[arg(conflicts_with_all = ["from", "span", "unit"])]
    within: Vec<Duration>,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: TimelineArguments) -> anyhow::Result<()> {
    let client = arguments.read.client(global)?;
    if arguments.within.is_empty() {
        show_buckets(global, &client, &arguments).await?;
    } else {
        show_windows(global.output, &client, &arguments).await?;
    }

    Ok(delay_queues::note_uncounted(global.output, &client, &arguments.queue.unwrap_or_default()).await?)
}

async fn show_buckets(global: &GlobalArguments, client: &Client, arguments: &TimelineArguments) -> anyhow::Result<()> {
    let options = TimelineOptions::default()
        .time_zone(global.zone().iana_name()?)
        .set_if_some(arguments.unit, TimelineOptions::unit)
        .set_if_some(arguments.queue.clone(), TimelineOptions::queue)
        .set_if_some(global.zone().resolve_optional(arguments.from)?, TimelineOptions::start_at_ms);
    let timeline = client.timeline(arguments.span, options).await?;
    match global.output {
        OutputFormat::Table => print_histogram(&timeline),
        OutputFormat::Json => output::line(json!(resources::Timeline::from(timeline))),
    }
}

async fn show_windows(format: OutputFormat, client: &Client, arguments: &TimelineArguments) -> anyhow::Result<()> {
    let queue = arguments.queue.as_deref().context("--within needs a queue; for all queues, use --span")?;
    let forecast = client.forecast(queue, &arguments.within).await?;
    match format {
        OutputFormat::Table => print_windows(&forecast),
        OutputFormat::Json => output::line(json!(resources::Forecast::from(forecast))),
    }
}

fn print_windows(forecast: &Forecast) -> anyhow::Result<()> {
    output::print_table(output::table(&["within", "firings", "messages", ""]).add_rows(window_rows(&forecast.due)))?;

    let counts = forecast.counts.unwrap_or_default();
    output::line(format!("\nnow {} scheduled, {} ready, {} leased", counts.scheduled, counts.ready, counts.leased))
}

fn print_histogram(timeline: &Timeline) -> anyhow::Result<()> {
    output::print_table(output::table(&["from", "firings", "messages", ""]).add_rows(rows(timeline)))?;
    let total: u64 = timeline.buckets.iter().map(|bucket| bucket.messages).sum();
    let unit = timeline.unit().public_name().unwrap_or("bucket");
    let zone = &timeline.time_zone;
    output::line(format!("\n{}, by {unit} in {zone}", output::plural(total, "message")))?;
    if timeline.messages_estimated {
        output::notice(OutputFormat::Table, "the messages that delayed exchanges hold are estimated");
    }
    if timeline.firings_estimated {
        output::notice(OutputFormat::Table, "the firings of frequent schedules are estimated");
    }
    if timeline.truncated {
        output::notice(OutputFormat::Table, "some queues or schedules are omitted; select one queue or a shorter span");
    }
    Ok(())
}

fn rows(timeline: &Timeline) -> impl Iterator<Item = [String; 4]> {
    let peak = timeline.buckets.iter().map(|bucket| bucket.messages).fold(1, u64::max);
    timeline.buckets.iter().map(move |bucket| {
        [
            format_wall_time(bucket.start_ms, bucket.utc_offset_seconds),
            bucket.firings.to_string(),
            bucket.messages.to_string(),
            bar(bucket.messages, peak),
        ]
    })
}

fn window_rows(windows: &[Due]) -> Vec<[String; 4]> {
    let peak = windows.iter().map(|due| due.messages).fold(1, u64::max);
    let row = |due: &Due| {
        let about = if due.exact { "" } else { "about " };
        [
            format_duration_ms(due.horizon_ms),
            format!("{about}{}", due.firings),
            format!("{about}{}", due.messages),
            bar(due.messages, peak),
        ]
    };
    windows.iter().map(row).collect()
}

/// Draws a bar. Its length is rounded up, so that only a count of 0 has none.
fn bar(messages: u64, peak: u64) -> String {
    "#".repeat((messages * BAR_WIDTH).div_ceil(peak) as usize)
}

#[cfg(test)]
mod tests {
    use dwell_client::TimelineBucket;

    use super::*;

    fn timeline(messages: &[u64]) -> Timeline {
        let buckets = messages.iter().map(|&messages| TimelineBucket { messages, ..Default::default() }).collect();
        Timeline { buckets, ..Timeline::default() }
    }

    #[test]
    fn bars_scale_to_the_peak_and_show_small_counts() {
        let widths = |timeline: Timeline| -> Vec<usize> { rows(&timeline).map(|row| row[3].len()).collect() };
        assert_eq!(widths(timeline(&[1000, 500, 1, 0])), [30, 15, 1, 0]);
        assert_eq!(widths(timeline(&[0, 0])), [0, 0]);
    }

    #[test]
    fn windows_mark_estimated_counts() {
        let rows = window_rows(&[
            Due { horizon_ms: 60_000, messages: 5, exact: true, firings: 2 },
            Due { horizon_ms: 3_600_000, messages: 100_000, exact: false, firings: 0 },
        ]);
        assert_eq!(rows[0], ["1m", "2", "5", "#"]);
        assert_eq!(rows[1][2], "about 100000");
    }
}
