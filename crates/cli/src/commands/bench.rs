//! `dwell bench`: generates load and verifies every message.

pub mod arguments;
mod report;

use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Error};
use dwell_load::{Driver, DwellDriver, LoadReport, LoadSpec, Run};

use self::arguments::BenchArguments;
use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat};

/// Runs the benchmark and prints the results. Fails if a confirmed message was lost or delivered early.
pub async fn run(global: &GlobalArguments, arguments: BenchArguments) -> anyhow::Result<()> {
    arguments.check()?;
    let client = global.streaming_client()?;
    let spec = arguments.load();
    let queues = spec.queues.clone();
    let driver = DwellDriver::new(global.server.clone(), global.streaming_options()?)?;
    driver.declare(&queues).await?;
    let outcome = execute(driver, spec).await;
    let deleted = if arguments.keep { Ok(()) } else { delete(&client, &queues).await };
    let report = outcome?;
    match global.output {
        OutputFormat::Table => report::print(&report)?,
        OutputFormat::Json => output::line(serde_json::to_string(&report)?)?,
    }
    report.check()?;
    Ok(deleted?)
}

async fn delete(client: &Client, queues: &[String]) -> Result<(), Error> {
    for queue in queues {
        client.delete_queue(queue, false, false).await?;
    }
    Ok(())
}

async fn execute(driver: DwellDriver, spec: LoadSpec) -> anyhow::Result<LoadReport> {
    let prepared = driver.prepare(spec).await?;
    let progress = tokio::spawn(show_progress(prepared.run()));
    let stop = tokio::spawn(stop_when_interrupted(prepared.run()));
    let finished = prepared.execute().await;
    progress.abort();
    stop.abort();
    finished?.close().await
}

async fn stop_when_interrupted(run: Arc<Run>) {
    if tokio::signal::ctrl_c().await.is_ok() {
        output::error_line("stopping; waiting for confirmed messages to arrive");
        run.stop();
    }
}

async fn show_progress(run: Arc<Run>) {
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.tick().await;
    let mut before = run.progress();
    for second in 1..u64::MAX {
        tick.tick().await;
        let now = run.progress();
        output::error_line(format!(
            "{second:>4} s  confirmed {:>9} ({:>7}/s)  received {:>9} ({:>7}/s)  pending {:>8}  max gap {:>5} ms",
            now.confirmed,
            now.confirmed - before.confirmed,
            now.received,
            now.received - before.received,
            now.outstanding,
            now.longest_confirm_gap.as_millis(),
        ));
        before = now;
    }
}
