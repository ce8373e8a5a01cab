//! A long run of orders at a constant rate and depth, with snapshots, the scrubber, the archive and a failover.

mod ledger;
mod traffic;
mod monitor;
mod recorder;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;
use dwell_client::{Client, ClientOptions, QueueSettings};
use dwell_load::now_us;
use dwell_local_cluster::LocalCluster;
use tokio::time::sleep;

use self::monitor::Monitor;
use self::recorder::Recorder;
use self::traffic::{DELAY_SECONDS_MIN, Traffic};
use crate::backup::wait_archived;
use crate::namespaces::fixture::{Fixture, Leaders, until};
use crate::orders::backlog::{Backlog, PATIENCE};
use crate::orders::open_loop::at_rate;
use crate::orders::order::QUEUE;
use crate::orders::settings::Settings;
use crate::quiet::wait_until_idle;
use crate::systems::NODES;
use crate::workloads::parse_count;

/// The name of the samples file in the output directory.
const FILE_NAME: &str = "steady.jsonl";
/// The number of scrub intervals in a run. With the default interval, only the empty nodes would be scrubbed.
const SCRUBS: u32 = 4;
/// The number of the archive's retention periods in a run. With the default period, nothing would expire.
const RETENTION_PERIODS: u32 = 2;
/// The longest wait for the compactions that follow the fill, in seconds. The scrubber can keep the nodes busy.
const SETTLE_SECONDS_MAX: u64 = 120;

/// Arguments for the `steady` subcommand.
#[derive(Debug, Clone, Args)]
pub struct SteadyArguments {
    /// Number of orders in the backlog
    #[arg(long, value_parser = parse_count, default_value = "10m")]
    pending: u64,
    /// Orders per second
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Percentage of the orders that are recalled
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u8).range(..=100))]
    recalled_percent: u8,
    /// Duration of the load, in seconds
    #[arg(long, default_value_t = 3600, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Longest delay of the orders that become due during the run, in seconds
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(DELAY_SECONDS_MIN..))]
    delay_seconds_max: u64,
    /// Time between the leader's kill and its restart, in seconds
    #[arg(long, default_value_t = 10)]
    down_seconds: u64,
    /// Interval between samples, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    sample_seconds: u64,
    #[command(flatten)]
    settings: Settings,
    /// Output directory for the samples
    #[arg(long, default_value = "target/bench")]
    output: PathBuf,
}

/// Runs the steady state, and prints each node's totals.
pub async fn run(arguments: &SteadyArguments, dwell: &Path) -> anyhow::Result<()> {
    // An order must be confirmed before its turn to be recalled, even across a failover.
    let pending_min = 60 * u64::from(arguments.rate);
    ensure!(arguments.pending >= pending_min, "`--pending` must be at least {pending_min}, a minute of orders");
    let output = &arguments.output;
    std::fs::create_dir_all(output).with_context(|| format!("cannot create {}", output.display()))?;

    let archive = tempfile::tempdir()?;
    let backlog = Backlog::new(arguments.pending);
    let fixture = start_filled(arguments, dwell, archive.path(), &backlog).await?;
    let cluster = &fixture.cluster;

    let duration = Duration::from_secs(arguments.seconds);
    let interval = Duration::from_secs(arguments.sample_seconds);
    let delay_max = Duration::from_secs(arguments.delay_seconds_max);
    let recalled_share = f64::from(arguments.recalled_percent) / 100.0;
    let traffic = Traffic::new(&cluster.client_addresses(), &backlog, recalled_share, delay_max)?;
    let recorder = Recorder::create(&output.join(FILE_NAME))?;
    let load = async {
        let (monitors, (), ()) = futures::try_join!(
            recorder.sample(cluster, archive.path(), &traffic, interval, duration),
            at_rate(arguments.rate, duration, async || traffic.order().await),
            kill_leader(arguments, cluster, &recorder),
        )?;
        drain(&fixture.client, &traffic, &backlog).await?;
        anyhow::Ok(monitors)
    };
    let monitors = tokio::select! {
        monitors = load => monitors?,
        failure = traffic.consume() => match failure? {},
    };

    cluster.wait_ready(PATIENCE).await?;
    print_totals(arguments, &traffic, &monitors);
    wait_archived(&fixture).await?;
    check_background_work(&monitors)
}

/// Starts the cluster, fills its backlog, and waits until the compactions and the archive have caught up.
async fn start_filled(
    arguments: &SteadyArguments,
    dwell: &Path,
    archive: &Path,
    backlog: &Backlog,
) -> anyhow::Result<Fixture> {
    let duration = Duration::from_secs(arguments.seconds);
    let mut environment = vec![
        ("DWELL_ARCHIVE_URL", archive.display().to_string()),
        ("DWELL_ARCHIVE_RETENTION_MS", (duration / RETENTION_PERIODS).as_millis().to_string()),
        ("DWELL_SCRUB_INTERVAL_MS", (duration / SCRUBS).as_millis().to_string()),
    ];
    environment.extend(arguments.settings.environment());
    let fixture = Fixture::start_with(dwell, NODES, Leaders::Balanced, &environment).await?;
    fixture.client.declare_queue(QUEUE, QueueSettings::default()).await?;

    eprintln!("publishing {} orders", backlog.size());
    let options = ClientOptions::default().retry_deadline(PATIENCE);
    backlog.fill(&Client::connect_with(fixture.cluster.client_addresses(), options)?).await?;
    wait_until_idle(SETTLE_SECONDS_MAX, || fixture.usage()).await?;
    wait_archived(&fixture).await?;
    Ok(fixture)
}

/// Kills the leader halfway through the run, restarts it, and waits until it has caught up.
async fn kill_leader(arguments: &SteadyArguments, cluster: &LocalCluster, recorder: &Recorder) -> anyhow::Result<()> {
    sleep(Duration::from_secs(arguments.seconds) / 2).await;
    let id = cluster.leader(PATIENCE).await?;
    let node = cluster.node(id)?;
    node.kill().await?;
    recorder.event(&format!("leader (node {id}) killed"))?;

    sleep(Duration::from_secs(arguments.down_seconds)).await;
    node.start()?;
    recorder.event(&format!("node {id} restarted"))?;

    cluster.wait_ready(PATIENCE).await?;
    recorder.event(&format!("node {id} ready"))
}

/// Waits until the queue holds only the backlog, and checks that every other order was recalled or delivered.
async fn drain(client: &Client, traffic: &Traffic<'_>, backlog: &Backlog) -> anyhow::Result<()> {
    let last_due_us = traffic.ledger.borrow().last_due_us;
    sleep(Duration::from_micros(last_due_us.saturating_sub(now_us()))).await;

    let is_drained = async || {
        let counts = client.queue_counts(QUEUE).await?;
        Ok(counts.scheduled <= backlog.size() && counts.ready + counts.leased == 0)
    };
    until("the due orders are consumed", is_drained).await?;

    let lost = traffic.ledger.borrow().pending();
    ensure!(lost == 0, "{lost} confirmed orders were neither recalled nor delivered");
    backlog.check(client).await
}

fn print_totals(arguments: &SteadyArguments, traffic: &Traffic<'_>, monitors: &[Monitor]) {
    let orders = f64::from(arguments.rate) * arguments.seconds as f64;
    let ledger = traffic.ledger.borrow();
    println!(
        "{orders} orders: {} delivered ({} repeated deliveries), and {} recalled shortly before they were due. \
         None was lost, early or delivered after its recall.",
        ledger.delivered, ledger.repeated, ledger.recalled
    );

    for (id, monitor) in (1..).zip(monitors) {
        println!("\n| node {id} | total | per order |\n|---|--:|--:|");
        for (name, total) in &monitor.totals {
            println!("| {name} | {total:.0} | {:.6} |", total / orders);
        }
    }
}

/// Checks that the run included the background work that it is meant to measure, and that none of it failed.
fn check_background_work(monitors: &[Monitor]) -> anyhow::Result<()> {
    for (id, monitor) in (1..).zip(monitors) {
        let total = |name: &str| monitor.totals.get(name).with_context(|| format!("node {id} did not report {name}"));
        for name in ["scrubs_repaired", "scrubs_corrupt", "scrubs_failed", "archive_gaps"] {
            let count = *total(name)?;
            ensure!(count == 0.0, "node {id} reported {count} {name}");
        }
        ensure!(*total("snapshots")? > 0.0, "node {id} took no snapshot; raise `--seconds`");
        ensure!(*total("scrubs_clean")? > 0.0, "node {id} completed no scrub; raise `--seconds`");
    }

    let has_archived = |monitor: &Monitor| monitor.totals.get("archived_bytes").is_some_and(|bytes| *bytes > 0.0);
    ensure!(monitors.iter().any(has_archived), "no node wrote to the archive");
    Ok(())
}
