//! Measures the outbox relay's rate and latency, and its cost to PostgreSQL and the application.

mod bulk;
mod commits;
mod fixture;
mod snapshot;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::namespaces::table::compare;

/// Arguments for the `outbox` subcommand.
#[derive(Debug, Clone, Args)]
pub struct OutboxArguments {
    /// Workloads to run
    #[arg(long, value_delimiter = ',', default_value = "bulk,commits,snapshot")]
    workloads: Vec<Workload>,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Another `dwell` binary to compare with, in `commits` and `snapshot`
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Number of transactions in `bulk`, each of which inserts 1000 rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    batches: u64,
    /// Duration of each `pgbench` run in `commits`, and of the idle time in `snapshot`
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of rows that `snapshot` relays before it measures
    #[arg(long, default_value_t = 1_000_000)]
    snapshot_rows: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Workload {
    /// One connection inserts 1000 rows per statement
    Bulk,
    /// 64 connections insert one row per commit
    Commits,
    /// Single rows are relayed while an old snapshot keeps the deleted rows
    Snapshot,
}

/// Runs the benchmarks and prints their results.
pub async fn run(arguments: &OutboxArguments, dwell: &Path) -> anyhow::Result<()> {
    let OutboxArguments { rounds, batches, snapshot_rows, .. } = *arguments;
    let duration = Duration::from_secs(arguments.seconds);
    let baseline = arguments.baseline.as_deref().map(|binary| ("baseline", binary));
    let binaries: Vec<_> = baseline.into_iter().chain([("this build", dwell)]).collect();
    for workload in &arguments.workloads {
        let table = match workload {
            Workload::Bulk => {
                let cases = [("publishes", false), ("half are recalls", true)];
                let measure = async |has_recalls| bulk::measure(dwell, batches, has_recalls).await;
                compare("bulk", &cases, rounds, measure).await?
            }
            Workload::Commits => {
                compare("commits", &binaries, rounds, async |binary| commits::measure(binary, duration).await).await?
            }
            Workload::Snapshot => {
                let measure = async |binary| snapshot::measure(binary, snapshot_rows, duration).await;
                compare("snapshot", &binaries, rounds, measure).await?
            }
        };
        println!("{table}");
    }
    Ok(())
}
