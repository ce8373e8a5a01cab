//! Runs a job at 02:30 local time every night, across daylight saving changes and node failures.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use dwell_client::{Client, Firing, PublishMessage, QueueSettings, ScheduleDefinition};

const SCHEDULE: &str = "example-nightly-report";
const QUEUE: &str = "example-jobs";
const HOUR_MS: i64 = 3_600_000;

/// Previews and declares the schedule, then triggers it manually instead of waiting for 02:30. Returns the schedule's
/// run history.
pub async fn run(server: &str) -> anyhow::Result<Vec<Firing>> {
    let client = Client::connect([server])?;
    // Clean up after any previous run.
    let _ = client.delete_schedule(SCHEDULE).await;
    let _ = client.delete_queue(QUEUE, false, false).await;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;

    let nightly = ScheduleDefinition::cron("30 2 * * *")
        .time_zone("Europe/Vienna")
        // If the cluster is down at the due time, run the job once when the cluster is back up.
        .fire_missed_once()
        .message(PublishMessage::new(QUEUE, "make the report"));
    let due = client.preview_schedule(nightly.clone(), 400).await?;
    for at_ms in &due[..3] {
        println!("will be due at {}", show(*at_ms));
    }
    let days: Vec<i64> = due.windows(2).map(|pair| (pair[1] - pair[0]) / HOUR_MS).collect();
    ensure!(days.iter().all(|hours| (23..=25).contains(hours)), "runs should be 23 to 25 hours apart: {days:?}");
    // When daylight saving time ends, the night is an hour longer. When daylight saving time starts, 02:30 does not
    // exist and the job runs at 03:00.
    ensure!(days.contains(&25), "expected a 25-hour gap when daylight saving time ends");

    ensure!(client.declare_schedule(SCHEDULE, nightly.clone()).await?.created, "the schedule already existed");
    ensure!(!client.declare_schedule(SCHEDULE, nightly).await?.created, "redeclaring should have no effect");
    let report = client.describe_schedule(SCHEDULE, 1).await?;
    ensure!(report.next_due_ms == due[..1], "the next due time differs from the preview");

    let firing = client.trigger_schedule(SCHEDULE).await?;
    println!("triggered now: stored as {:?}", firing.sequences);
    let jobs = client.receive(QUEUE, 10, Duration::from_secs(60)).await?;
    let job = jobs.first().context("the job was not delivered")?;
    println!("job: {}", String::from_utf8_lossy(&job.message.body));
    ensure!(job.message.headers["dwell-schedule"] == SCHEDULE, "unexpected `dwell-schedule` header");
    ensure!(firing.sequences == [job.handle.sequence], "the delivered message is not from the triggered run");
    job.ack().await?;

    let history = client.describe_schedule(SCHEDULE, 0).await?.history;
    for firing in &history {
        println!("history: fired at {}, stored as {:?}", show(firing.fired_at_ms), firing.sequences);
    }
    ensure!(history == [firing], "the schedule history should contain only the manually triggered run");
    client.delete_schedule(SCHEDULE).await?;
    client.delete_queue(QUEUE, true, false).await?;
    Ok(history)
}

fn show(at_ms: i64) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at_ms.unsigned_abs()))
}
