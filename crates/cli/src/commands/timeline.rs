//! `dwell timeline`: shows a histogram of the messages and schedules that become due.

use std::time::Duration;

use clap::Args;
use dwell_client::{Timeline, TimelineBucket, TimelineOptions};
use serde_json::Value;

use crate::arguments::{GlobalArguments, ReadArguments, SetIfSome};
use crate::output::render::add_counts;
use crate::output::{self, OutputFormat, json_fields};
use crate::time::{format_duration_ms, format_time_ms, parse_duration, parse_time_ms};

/// The length of the longest bar, in characters.
const BAR_WIDTH: u64 = 30;

#[derive(Debug, Args)]
pub struct TimelineArguments {
    /// Queue name [default: all queues]
    queue: Option<String>,
    /// Start of the time range [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    from: Option<i64>,
    /// Length of the time range, which is widened to whole buckets
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1d")]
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
        .set_if_some(arguments.from, TimelineOptions::start_at_ms);
    let timeline = arguments.read.client(global)?.timeline(arguments.span, options).await?;
    match global.output {
        OutputFormat::Table => print_histogram(&timeline),
        OutputFormat::Json => output::line(to_json(&timeline)),
    }
}

fn print_histogram(timeline: &Timeline) -> anyhow::Result<()> {
    output::print_table(output::table(&["from", "firings", "messages", ""]).add_rows(rows(timeline)))?;
    let total: u64 = timeline.buckets.iter().map(|bucket| bucket.messages).sum();
    let width = format_duration_ms(timeline.bucket_ms);
    output::line(format!("\n{} in buckets of {width}", output::plural(total, "message")))?;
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
    buckets(timeline).map(move |(from_ms, bucket)| {
        // Round up, so that only an empty bucket has no bar.
        let bar = "#".repeat((bucket.messages * BAR_WIDTH).div_ceil(peak) as usize);
        [format_time_ms(from_ms), bucket.firings.to_string(), bucket.messages.to_string(), bar]
    })
}

fn to_json(timeline: &Timeline) -> Value {
    let buckets = buckets(timeline).map(|(at_ms, bucket)| json_fields!(bucket => messages, firings; "from_ms": at_ms));
    let queues = timeline.queues.iter().map(|queue| json_fields!(queue => messages; "queue": queue.name));
    let mut value = json_fields! {
        timeline => now_ms, from_ms, bucket_ms, firings_estimated, truncated;
        "buckets": buckets.collect::<Vec<_>>(),
        "queues": queues.collect::<Vec<_>>(),
    };
    add_counts(&mut value, &timeline.counts.unwrap_or_default());
    value
}

/// Returns each bucket with its start time.
fn buckets(timeline: &Timeline) -> impl Iterator<Item = (i64, &TimelineBucket)> {
    (0_i64..).map(|index| timeline.from_ms + index * timeline.bucket_ms).zip(&timeline.buckets)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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

    #[test]
    fn json_buckets_have_start_times() {
        assert_eq!(to_json(&timeline(&[5, 7]))["buckets"][1], json!({ "from_ms": 8192, "messages": 7, "firings": 2 }));
    }
}
