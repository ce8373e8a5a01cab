//! `dwell timeline`: shows a histogram of the messages and schedules that become due.

use std::time::Duration;

use clap::Args;
use dwell_client::{Timeline, TimelineOptions};
use dwell_http::resources;
use serde_json::json;

use crate::arguments::{GlobalArguments, ReadArguments, SetIfSome, Time};
use crate::output::{self, OutputFormat};
use crate::time::{format_duration_ms, format_time_ms, parse_duration};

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
    #[arg(long, visible_alias = "within", value_name = "DURATION", value_parser = parse_duration, default_value = "1d")]
    span: Duration,
    /// Approximate number of buckets, up to 500
    #[arg(long, value_name = "COUNT", default_value_t = 24)]
    buckets: u32,
    #[command(flatten)]
    read: ReadArguments,
}

pub async fn run(global: &GlobalArguments, arguments: TimelineArguments) -> anyhow::Result<()> {
    let options = TimelineOptions::default()
        .buckets(arguments.buckets)
        .set_if_some(arguments.queue, TimelineOptions::queue)
        .set_if_some(global.zone().resolve_optional(arguments.from)?, TimelineOptions::start_at_ms);
    let timeline = arguments.read.client(global)?.timeline(arguments.span, options).await?;
    match global.output {
        OutputFormat::Table => print_histogram(&timeline),
        OutputFormat::Json => output::line(json!(resources::Timeline::from(timeline))),
    }
}

fn print_histogram(timeline: &Timeline) -> anyhow::Result<()> {
    output::print_table(output::table(&["from", "firings", "messages", ""]).add_rows(rows(timeline)))?;
    let total: u64 = timeline.buckets.iter().map(|bucket| bucket.messages).sum();
    let width = format_duration_ms(timeline.bucket_ms);
    output::line(format!("\n{} in buckets of {width}", output::plural(total, "message")))?;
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
    (0_i64..).zip(&timeline.buckets).map(move |(index, bucket)| {
        let from_ms = timeline.from_ms + index * timeline.bucket_ms;
        // Round up, so that only an empty bucket has no bar.
        let bar = "#".repeat((bucket.messages * BAR_WIDTH).div_ceil(peak) as usize);
        [format_time_ms(from_ms), bucket.firings.to_string(), bucket.messages.to_string(), bar]
    })
}

#[cfg(test)]
mod tests {
    use dwell_client::TimelineBucket;

    use super::*;

    fn timeline(messages: &[u64]) -> Timeline {
        let buckets = messages.iter().map(|&messages| TimelineBucket { messages, firings: 2 }).collect();
        Timeline { from_ms: 4096, bucket_ms: 4096, buckets, ..Timeline::default() }
    }

    #[test]
    fn bars_scale_to_the_peak_and_show_small_counts() {
        let widths = |timeline: Timeline| -> Vec<usize> { rows(&timeline).map(|row| row[3].len()).collect() };
        assert_eq!(widths(timeline(&[1000, 500, 1, 0])), [30, 15, 1, 0]);
        assert_eq!(widths(timeline(&[0, 0])), [0, 0]);
    }
}
