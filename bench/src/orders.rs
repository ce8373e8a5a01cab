//! The order workload: messages are published far ahead, and recalled by ID from a deep backlog.

pub mod order;
pub mod backlog;
pub mod recaller;
pub mod settings;
pub mod open_loop;
mod slow_disk;
mod node;
mod measurements;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use tokio::sync::oneshot;

use self::measurements::Measurements;
use self::node::Node;
use self::recaller::Api;
use self::settings::Settings;
use self::slow_disk::SlowDisk;
use crate::results::{self, BEFORE, Line, Outcome, REFERENCE, Results, UNARY};
use crate::workloads::{page_cache, parse_count, short};

/// The size of the backlog in [`Workload::Cached`], which fits in the default block cache.
const CACHED_PENDING: u64 = 200_000;

/// Arguments for the `orders` subcommand.
#[derive(Debug, Clone, Args)]
pub struct OrderArguments {
    /// Workloads to run
    #[arg(long, value_delimiter = ',', default_value = "cached,warm,cold,slow,turnover")]
    workloads: Vec<Workload>,
    /// Another `dwell` binary to compare with
    #[arg(long, value_name = "BINARY")]
    before: Option<PathBuf>,
    /// Number of rounds, all of which use the same backlog
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of orders in the backlog
    #[arg(long, value_parser = parse_count, default_value = "10m")]
    pending: u64,
    /// Duration of the recalls at full speed, and of the orders at a fixed rate, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Fixed rate in `cold` and `slow`, in orders per second
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of recalls to replay in `cold` and `slow`. They must fit in the memtables
    #[arg(long, value_parser = parse_count, default_value = "20k")]
    replayed: u64,
    /// Number of orders in `turnover`
    #[arg(long, value_parser = parse_count, default_value = "225k")]
    orders: u64,
    #[command(flatten)]
    settings: Settings,
    /// Output directory for results and tables
    #[arg(long, default_value = "target/bench")]
    output: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Recalls from a small backlog in the block cache
    Cached,
    /// Recalls from the deep backlog, whose files are in the page cache
    Warm,
    /// Recalls, latency and replay while those files are evicted from the page cache
    Cold,
    /// Like `cold`, but every uncached read takes 0.5 ms longer
    Slow,
    /// Bytes written and memory while orders are published and recalled
    Turnover,
}

/// A build under test.
struct Build<'a> {
    dwell: &'a Path,
    /// The ways in which it is measured, each with its name in the results.
    systems: &'static [(&'static str, Api)],
    /// The node with the deep backlog, which runs only while it is measured.
    node: Node,
}

/// Runs the workloads, and records their results as they come.
pub async fn run(arguments: &OrderArguments, dwell: &Path) -> anyhow::Result<()> {
    let OrderArguments { pending, replayed, .. } = *arguments;
    ensure!(pending >= 10_000, "`--pending` must be at least 10k (got {pending})");
    ensure!(replayed <= pending / 2, "`--replayed` must be at most half of `--pending` (got {replayed})");
    let slow_disk = arguments.workloads.contains(&Workload::Slow).then(SlowDisk::compile).transpose()?;
    let mut results = Results::open(&arguments.output)?;
    results.write(&results::environment())?;

    let mut builds = Vec::new();
    if let Some(before) = &arguments.before {
        builds.push(Build::fill(arguments, before, &[(BEFORE, Api::Unary)], &mut results).await?);
    }
    builds.push(Build::fill(arguments, dwell, &[(REFERENCE, Api::Client), (UNARY, Api::Unary)], &mut results).await?);

    let mut turns: Vec<_> =
        builds.iter().flat_map(|build| build.systems.iter().map(move |(system, api)| (build, *system, *api))).collect();
    for round in 0..arguments.rounds {
        for workload in &arguments.workloads {
            let name = workload.name(pending);
            for (build, system, api) in &turns {
                let measured = workload.measure(arguments, build, *api, slow_disk.as_ref()).await;
                let outcome = measured.with_context(|| format!("{name}, {system}, round {}", round + 1))?;
                record(&mut results, &name, system, round, outcome)?;
            }
        }
        turns.rotate_left(1);
    }
    crate::report::write(&arguments.output)
}

impl<'a> Build<'a> {
    /// Fills a node of the build, and records the cost under the name of its first system.
    async fn fill(
        arguments: &OrderArguments,
        dwell: &'a Path,
        systems: &'static [(&'static str, Api)],
        results: &mut Results,
    ) -> anyhow::Result<Build<'a>> {
        let settings: Vec<_> = arguments.settings.environment().collect();
        let node = Node::create(dwell, arguments.pending, &settings).await?;
        let outcome = node.fill().await.with_context(|| format!("cannot fill {}", dwell.display()))?;
        node.park().await?;

        let name = format!("orders: fill, {} pending", short(arguments.pending));
        record(results, &name, systems[0].0, 0, outcome)?;
        Ok(Build { dwell, systems, node })
    }
}

impl Workload {
    fn name(self, pending: u64) -> String {
        let (name, pending) = match self {
            Workload::Cached => ("cached", CACHED_PENDING),
            Workload::Warm => ("warm", pending),
            Workload::Cold => ("cold", pending),
            Workload::Slow => ("slow", pending),
            Workload::Turnover => ("turnover", pending),
        };
        format!("orders: {name}, {} pending", short(pending))
    }

    async fn measure(
        self,
        arguments: &OrderArguments,
        build: &Build<'_>,
        api: Api,
        slow_disk: Option<&SlowDisk>,
    ) -> anyhow::Result<Outcome> {
        let node = &build.node;
        let outcome = match self {
            Workload::Cached => return cached(arguments, build.dwell, api).await,
            Workload::Warm => warm(arguments, node, api).await?,
            Workload::Cold => uncached(arguments, node, api, None).await?,
            Workload::Slow => uncached(arguments, node, api, slow_disk).await?,
            Workload::Turnover => turnover(arguments, node, api).await?,
        };
        node.park().await?;
        Ok(outcome)
    }
}

async fn cached(arguments: &OrderArguments, dwell: &Path, api: Api) -> anyhow::Result<Outcome> {
    let node = Node::create(dwell, CACHED_PENDING, &[]).await?;
    node.fill().await?;

    let mut measurements = Measurements::new(&node, api);
    // A block holds dozens of orders, so recalling a tenth of them reads nearly every block into the cache.
    measurements.recall(0..CACHED_PENDING / 10).await?;
    measurements.full_speed(Duration::from_secs(arguments.seconds)).await?;
    Ok(measurements.outcome)
}

async fn warm(arguments: &OrderArguments, node: &Node, api: Api) -> anyhow::Result<Outcome> {
    page_cache::load(&node.state_directory()?).await?;
    node.start(None).await?;
    node.wait_until_idle().await?;

    let mut measurements = Measurements::new(node, api);
    measurements.full_speed(Duration::from_secs(arguments.seconds)).await?;
    Ok(measurements.outcome)
}

async fn uncached(
    arguments: &OrderArguments,
    node: &Node,
    api: Api,
    slow_disk: Option<&SlowDisk>,
) -> anyhow::Result<Outcome> {
    let directory = node.state_directory()?;
    let duration = Duration::from_secs(arguments.seconds);
    let (end, ended) = oneshot::channel();
    let measure = async {
        let mut measurements = Measurements::new(node, api);
        measurements.outcome.set("node_restart_without_replay_s", node.start(slow_disk).await?);
        measurements.replay(arguments.replayed, slow_disk).await?;
        // The fixed rate comes first, because a faster build would have more to compact after the full speed.
        measurements.fixed_rate(arguments.rate, duration).await?;
        measurements.full_speed(duration).await?;
        drop(end);
        anyhow::Ok(measurements.outcome)
    };

    page_cache::evict(&directory).await?;
    let (mut outcome, ()) = futures::try_join!(measure, page_cache::evict_until(&directory, ended))?;
    if slow_disk.is_some() {
        // The slow disk makes two system calls for an uncached read.
        outcome.metrics.remove("file_reads_per_recall");
    }
    Ok(outcome)
}

async fn turnover(arguments: &OrderArguments, node: &Node, api: Api) -> anyhow::Result<Outcome> {
    page_cache::load(&node.state_directory()?).await?;
    node.start(None).await?;

    let mut measurements = Measurements::new(node, api);
    measurements.turnover(arguments.orders).await?;
    Ok(measurements.outcome)
}

fn record(results: &mut Results, workload: &str, system: &str, round: usize, outcome: Outcome) -> anyhow::Result<()> {
    eprintln!("round {}, {workload}, {system}: {outcome}", round + 1);
    results.write(&Line::Result { workload: workload.to_owned(), system: system.to_owned(), round, outcome })
}
