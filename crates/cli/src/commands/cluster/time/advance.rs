//! `dwell cluster time advance`: moves a test server's clock at a pace that workers, push and the outbox can follow.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use dwell_client::{BusyQueue, Client, ClockAdvanced};
use tokio::time::{Instant, sleep, timeout_at};

use super::test_outbox::TestOutbox;
use crate::arguments::{GlobalArguments, OutboxDatabaseArguments};
use crate::output;
use crate::time::{format_duration_ms, format_time_ms, parse_duration};

/// The default limit on the real time that one stop may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Args)]
pub struct AdvanceArguments {
    /// Time to let pass, such as 90s or 30d; 0s only finishes the work that is due
    #[arg(value_parser = parse_duration)]
    duration: Duration,
    /// Queue whose running workers must finish their work at each stop; can be repeated
    #[arg(long, value_name = "QUEUE")]
    wait_for: Vec<String>,
    /// Relay the outbox of a database that only tests use
    #[arg(long)]
    outbox: bool,
    #[command(flatten)]
    database: OutboxDatabaseArguments,
}

pub async fn run(global: &GlobalArguments, arguments: AdvanceArguments) -> anyhow::Result<()> {
    let AdvanceArguments { duration, wait_for, outbox, database } = arguments;
    let client = global.client()?;
    // A real cluster refuses this call, before anything has been relayed to it.
    let clock = client.advance_clock(Duration::ZERO).await?;
    let end_ms = end_ms(clock.cluster_time_ms, duration)?;

    // A misspelled queue would never be busy.
    for queue in &wait_for {
        client.queue_counts(queue).await?;
    }

    let outbox = if outbox { Some(TestOutbox::open(database, client.clone()).await?) } else { None };
    let timeout = global.timeout.unwrap_or(STOP_TIMEOUT);
    let now_ms = Advance { client, wait_for, outbox, timeout, clock }.run(end_ms).await?;

    let text = format!("cluster time advanced to {}", format_time_ms(now_ms));
    output::print(global.output, text, serde_json::json!({ "cluster_time_ms": now_ms }))
}

/// Returns the time after `duration`. The server sees only single steps, so it would refuse an excess too late.
fn end_ms(start_ms: i64, duration: Duration) -> anyhow::Result<i64> {
    let start = jiff::Timestamp::from_millisecond(start_ms)?;
    let end = start.checked_add(duration).ok();
    Ok(end.context("the duration would move the clock past the year 9999; choose a shorter one")?.as_millisecond())
}

/// An advance in progress.
struct Advance {
    client: Client,
    wait_for: Vec<String>,
    outbox: Option<TestOutbox>,
    timeout: Duration,
    /// The server's latest response.
    clock: ClockAdvanced,
}

impl Advance {
    /// Goes from one due time to the next until `end_ms`, and returns the time that it has reached.
    async fn run(mut self, end_ms: i64) -> anyhow::Result<i64> {
        self.finish_due_work(Duration::ZERO).await?;

        while self.clock.cluster_time_ms < end_ms {
            let stop_ms = self.clock.next_due_at_ms.map_or(end_ms, |due_ms| due_ms.min(end_ms));
            let step_ms = (stop_ms - self.clock.cluster_time_ms).max(0);
            self.finish_due_work(Duration::from_millis(step_ms.unsigned_abs())).await?;
        }
        Ok(self.clock.cluster_time_ms)
    }

    /// Lets `step` pass, and waits until neither the queues nor the outbox have work.
    async fn finish_due_work(&mut self, step: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.timeout;
        self.wait_for_queues(step, deadline).await?;

        // No handler is running now, so an empty outbox stays empty.
        while let Some(outbox) = &self.outbox {
            let relayed = timeout_at(deadline, outbox.relay()).await.ok();
            let had_rows = relayed.with_context(|| {
                self.timed_out("the outbox still has rows; check whether a queue is full, or handlers add rows forever")
            })??;
            if !had_rows {
                break;
            }
            self.wait_for_queues(Duration::ZERO, deadline).await?;
        }
        Ok(())
    }

    /// Lets `step` pass, and waits until two responses in a row show that no handler has run.
    async fn wait_for_queues(&mut self, mut step: Duration, deadline: Instant) -> anyhow::Result<()> {
        loop {
            let was_idle = self.busy_queue().is_none();
            let deliveries = self.clock.deliveries;
            self.clock = self.client.advance_clock(std::mem::take(&mut step)).await?;

            match self.busy_queue() {
                None if was_idle && self.clock.deliveries == deliveries => return Ok(()),
                None if Instant::now() < deadline => {}
                None => anyhow::bail!(
                    self.timed_out("consumers keep receiving messages; check whether handlers publish forever")
                ),
                Some(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Some(queue) => anyhow::bail!(self.timed_out(&obstacle(queue))),
            }
        }
    }

    fn busy_queue(&self) -> Option<&BusyQueue> {
        self.clock.busy_queues.iter().find(|queue| queue.is_pushed || self.wait_for.contains(&queue.name))
    }

    fn timed_out(&self, obstacle: &str) -> String {
        let now = format_time_ms(self.clock.cluster_time_ms);
        let timeout = format_duration_ms(self.timeout.as_millis() as i64);
        format!("the work that is due at {now} did not finish within the timeout of {timeout}: {obstacle}")
    }
}

/// Describes why a queue is still busy.
fn obstacle(queue: &BusyQueue) -> String {
    let BusyQueue { name, leased, is_pushed } = queue;
    let consumer = if *is_pushed { "its endpoint" } else { "a handler" };
    match leased {
        0 => format!("queue `{name}` has a ready message that nobody takes; check that its worker is running"),
        _ => format!(
            "queue `{name}` has {}; check whether {consumer} hangs or publishes forever",
            output::plural(*leased, "leased message")
        ),
    }
}
