//! Compares the rate at which `dwell outbox` relays rows with the rate at which PostgreSQL accepts them.

use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use clap::Args;
use dwell_client::{Client, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_postgres::Postgres;
use tokio::process::Command;

use crate::namespaces::table::{Measurements, compare};
use crate::workloads::BODY;

const BATCH_ROWS: u64 = 1000;

/// Arguments for the `outbox` subcommand.
#[derive(Debug, Clone, Args)]
pub struct OutboxArguments {
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of transactions, each of which inserts 1000 rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    batches: u64,
}

/// Runs the benchmark and prints its results.
pub async fn run(arguments: &OutboxArguments, dwell: &Path) -> anyhow::Result<()> {
    let cases = [("publishes", false), ("half are recalls", true)];
    let round = async |has_recalls| measure(dwell, arguments.batches, has_recalls).await;
    println!("{}", compare("outbox", &cases, arguments.rounds, round).await?);
    Ok(())
}

async fn measure(dwell: &Path, batches: u64, has_recalls: bool) -> anyhow::Result<Measurements> {
    let (postgres, directory) = (Postgres::start()?, tempfile::tempdir()?);
    let cluster = LocalCluster::start(LocalClusterOptions::new(dwell, 1, directory.path())).await?;
    let client = Client::connect(cluster.client_addresses())?;
    client.declare_queue("q", QueueSettings::default()).await?;
    let outbox = async |arguments: &[&str]| {
        let mut command = Command::new(dwell);
        command.arg("outbox").args(arguments).args(["--database-url", &postgres.url()]).kill_on_drop(true);
        let output = command.env("DWELL_SERVER", cluster.client_addresses().join(",")).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        anyhow::Ok(())
    };
    outbox(&["init", "--apply"]).await?;

    let statements: Vec<String> = (0..batches).map(|batch| insert(batch * BATCH_ROWS, has_recalls)).collect();
    let mut session = postgres.session()?;
    let started = Instant::now();
    for statement in &statements {
        session.run(statement)?;
    }
    let insert_seconds = started.elapsed().as_secs_f64();
    outbox(&["--until-empty"]).await?;
    let relay_seconds = started.elapsed().as_secs_f64() - insert_seconds;

    let (rows, scheduled) = (batches * BATCH_ROWS, client.queue_counts("q").await?.scheduled);
    let expected = if has_recalls { 0 } else { rows };
    ensure!(scheduled == expected, "{scheduled} messages are scheduled instead of {expected}");
    let unapplied =
        session.run("SELECT error FROM dwell.outbox_failed UNION SELECT outcome FROM dwell.outbox_missed")?;
    ensure!(unapplied.is_empty(), "rows were not applied: {unapplied:?}");
    Ok(vec![
        ("inserted rows/s", rows as f64 / insert_seconds),
        ("relayed rows/s", rows as f64 / relay_seconds),
        ("relayed / inserted (target: at least 0.5)", insert_seconds / relay_seconds),
    ])
}

/// Returns one multi-row `INSERT`, as an application's bulk insert sends it.
fn insert(first: u64, has_recalls: bool) -> String {
    let body = "x".repeat(BODY);
    let values = (first..first + BATCH_ROWS).map(|row| {
        if has_recalls && row % 2 == 1 {
            format!("('recall', 'q', 'order-{}', NULL, NULL)", row - 1)
        } else {
            format!("('publish', 'q', 'order-{row}', '1 hour', '{body}')")
        }
    });
    format!(
        "INSERT INTO dwell.outbox (action, queue, message_id, delay, body) VALUES {}",
        values.collect::<Vec<_>>().join(",")
    )
}
