//! Starts three servers, kills the leader while delayed messages are pending, and reports what arrived.
//!
//! Exits with an error if a guarantee is violated. Timings depend on the machine and do not affect the exit status.

mod ledger;
mod load;
mod report;
mod clients;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::{Client, ConsumeOptions, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::clients::QUEUE;
use crate::ledger::{Ledger, Totals, now};
use crate::load::{CpuTimes, Load};

const MESSAGES: u32 = 6_000;
const PRODUCERS: u32 = 3;
const CONSUMERS: u32 = 3;
const PUBLISH_FOR: Duration = Duration::from_secs(12);
const DELAY_MAX: Duration = Duration::from_secs(8);
/// The number of additional messages that are recalled before the kill, and again after it.
const RECALLS: usize = 100;
/// The delay of those messages. It ends after the failover, while the consumers are still running.
const RECALLED_DELAY: Duration = Duration::from_secs(15);
const KILL_AFTER: Duration = Duration::from_secs(5);
const RESTART_AFTER: Duration = Duration::from_secs(10);
/// The longest wait for a leader, a node or the last message.
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<ExitCode> {
    let binary = server_binary()?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // Every way out of this function drops the cluster, which kills the servers, and then deletes their data.
    let directory = TempDir::with_prefix("dwell-failover-")?;
    let (totals, load) = tokio::select! {
        biased;
        _ = interrupt.recv() => return Ok(ExitCode::from(130)),
        _ = terminate.recv() => return Ok(ExitCode::from(143)),
        results = run(&binary, directory.path()) => results?,
    };
    println!("\n{}", report::text(&totals, load));
    if !report::guarantees_hold(&totals) {
        return Ok(ExitCode::FAILURE);
    }
    println!("Next, explore a cluster with sample data in the web console:");
    println!("  {} dev --demo", binary.display());
    println!("or follow the tutorial in docs/getting-started.md.");
    Ok(ExitCode::SUCCESS)
}

/// Returns the path of `dwell`, relative to the current directory if possible.
fn server_binary() -> anyhow::Result<PathBuf> {
    let binary = match std::env::var_os("DWELL_BINARY") {
        Some(path) => std::path::absolute(path)?,
        // Cargo puts this program in target/PROFILE/examples, and the server in target/PROFILE.
        None => std::env::current_exe()?.parent().context("this program has no directory")?.with_file_name("dwell"),
    };
    ensure!(binary.is_file(), "{} does not exist; run `cargo build --bin dwell` or set DWELL_BINARY", binary.display());
    Ok(match binary.strip_prefix(std::env::current_dir()?) {
        Ok(relative) => Path::new(".").join(relative),
        Err(_) => binary,
    })
}

async fn run(binary: &Path, directory: &Path) -> anyhow::Result<(Totals, Load)> {
    // Long election timeouts keep a busy machine from causing elections. The followers still replace a killed leader at
    // once, because its connections close.
    let options = LocalClusterOptions::new(binary, 3, directory)
        .with_environment("DWELL_ELECTION_TIMEOUT_MS_MIN", "1000")
        .with_environment("DWELL_ELECTION_TIMEOUT_MS_MAX", "1500");
    let cluster = LocalCluster::start(options).await?;
    let client = Client::connect(cluster.client_addresses())?;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    println!("Three nodes receive {MESSAGES} messages over {PUBLISH_FOR:?}, with delays of up to {DELAY_MAX:?}.\n");

    let ledger = Arc::new(Ledger::default());
    let stop = watch::Sender::new(false);
    let mut producers = JoinSet::new();
    let mut consumers = JoinSet::new();
    for _ in 0..CONSUMERS {
        let consumer = client.consume(QUEUE, ConsumeOptions::default()).await?;
        consumers.spawn(clients::consume(consumer, ledger.clone(), stop.subscribe()));
    }
    let started = Instant::now();
    let cpu_at_start = CpuTimes::read();
    for _ in 0..PRODUCERS {
        let messages = MESSAGES / PRODUCERS;
        producers.spawn(clients::produce(client.clone(), ledger.clone(), messages, PUBLISH_FOR / messages, DELAY_MAX));
    }

    let killed_at = fail_over(&cluster, &client, &ledger, started).await?;
    for produced in producers.join_all().await {
        produced?;
    }
    wait_until_empty(&client).await?;
    let load = Load::between(cpu_at_start, CpuTimes::read());
    log(started, "the queue is empty");
    stop.send_replace(true);
    for consumed in consumers.join_all().await {
        consumed?;
    }
    Ok((ledger.totals(killed_at), load))
}

/// Kills and restarts the leader, and recalls messages before and after the kill. Returns the time of the kill.
async fn fail_over(
    cluster: &LocalCluster,
    client: &Client,
    ledger: &Ledger,
    started: Instant,
) -> anyhow::Result<Duration> {
    let first = clients::schedule(client, ledger, RECALLS, RECALLED_DELAY).await?;
    let second = clients::schedule(client, ledger, RECALLS, RECALLED_DELAY).await?;
    let scheduled = first.len() + second.len();
    let recalled = clients::recall(client, ledger, &first).await?;
    ensure!(recalled == RECALLS, "only {recalled} of {RECALLS} scheduled messages were recalled");
    log(started, &format!("scheduled {scheduled} more, due in {RECALLED_DELAY:?}, and recalled {recalled} of them"));

    sleep_until(started + KILL_AFTER).await;
    let leader = cluster.node(cluster.leader(TIMEOUT).await?)?;
    let killed_at = now();
    leader.kill().await?;
    log(started, &format!("killed the leader, node {}, with SIGKILL", leader.id()));
    let successor = cluster.leader(TIMEOUT).await?;
    log(started, &format!("node {successor} took over"));
    let recalled = clients::recall(client, ledger, &second).await?;
    // On a very busy machine, the messages may have been delivered by now.
    let may_be_due = started.elapsed() >= RECALLED_DELAY;
    ensure!(recalled == RECALLS || may_be_due, "the new leader recalled only {recalled} of {RECALLS} messages");
    log(started, &format!("recalled another {recalled} on the new leader"));

    sleep_until(started + RESTART_AFTER).await;
    leader.start()?;
    cluster.wait_ready(TIMEOUT).await?;
    log(started, &format!("restarted node {}, which caught up; waiting for the last messages", leader.id()));
    Ok(killed_at)
}

/// Waits until the queue has no messages, so that nothing more can be delivered.
async fn wait_until_empty(client: &Client) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let counts = client.queue_counts(QUEUE).await?;
        let left = counts.scheduled + counts.ready + counts.leased;
        if left == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{left} messages are still in the queue after {TIMEOUT:?}");
        sleep(Duration::from_millis(100)).await;
    }
}

fn log(started: Instant, event: &str) {
    println!("{:>6.1}s  {event}", started.elapsed().as_secs_f64());
}
