//! Measures the outbox relay's rate and latency, and its cost to PostgreSQL and the application.

mod bulk;
mod commits;
mod fixture;
mod snapshot;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::namespaces::table::{Measurements, measure_rounds, render};
use crate::results::{self, BEFORE, Line, Outcome, REFERENCE, Results};

/// Arguments for the `outbox` subcommand.
#[derive(Debug, Clone, Args)]
pub struct OutboxArguments {
    /// Workloads to run
    #[arg(long, value_delimiter = ',', default_value = "bulk,commits,snapshot")]
    workloads: Vec<Workload>,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Another `dwell` binary to compare with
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
    /// Output directory for results
    #[arg(long, default_value = "target/bench")]
    output: PathBuf,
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

/// Runs the benchmarks and prints and records their results.
pub async fn run(arguments: &OutboxArguments, dwell: &Path) -> anyhow::Result<()> {
    let OutboxArguments { rounds, batches, snapshot_rows, .. } = *arguments;
    let duration = Duration::from_secs(arguments.seconds);
    let baseline = arguments.baseline.as_deref().map(|binary| (BEFORE, binary));
    let binaries = baseline.into_iter().chain([(REFERENCE, dwell)]).collect();
    let mut results = Results::open(&arguments.output)?;
    results.write(&results::environment())?;

    let mut comparison = Comparison { binaries, rounds, results };
    for workload in &arguments.workloads {
        match workload {
            Workload::Bulk => {
                for (title, has_recalls) in [("bulk, publishes", false), ("bulk, half are recalls", true)] {
                    comparison.run(title, async |binary| bulk::measure(binary, batches, has_recalls).await).await?;
                }
            }
            Workload::Commits => {
                comparison.run("commits", async |binary| commits::measure(binary, duration).await).await?;
            }
            Workload::Snapshot => {
                let measure = async |binary| snapshot::measure(binary, snapshot_rows, duration).await;
                comparison.run("snapshot", measure).await?;
            }
        }
    }
    Ok(())
}

/// The builds to measure, and the file for their results.
struct Comparison<'a> {
    binaries: Vec<(&'static str, &'a Path)>,
    rounds: u32,
    results: Results,
}

impl<'a> Comparison<'a> {
    /// Runs one workload on every build.
    async fn run(
        &mut self,
        title: &str,
        measure: impl AsyncFn(&'a Path) -> anyhow::Result<Measurements>,
    ) -> anyhow::Result<()> {
        let columns = measure_rounds(title, &self.binaries, self.rounds, measure).await?;
        println!("{}", render(title, &columns));

        for (system, rounds) in columns {
            for (round, figures) in rounds.into_iter().enumerate() {
                let mut outcome = Outcome::default();
                figures.into_iter().for_each(|(name, value)| outcome.set(name, value));
                let workload = format!("outbox: {title}");
                self.results.write(&Line::Result { workload, system: system.to_owned(), round, outcome })?;
            }
        }
        Ok(())
    }
}
