//! Command-line arguments.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::builder::RangedU64ValueParser;
use clap::{Args, Parser, Subcommand};

use crate::assignment::Kind;
use crate::attacks::AttackArguments;
use crate::backup::BackupArguments;
use crate::console::ConsoleArguments;
use crate::import::ImportArguments;
use crate::namespaces::NamespaceArguments;
use crate::orders::OrderArguments;
use crate::outbox::OutboxArguments;
use crate::results::BEFORE;
use crate::steady::SteadyArguments;
use crate::systems::{NODES, Programs};
use crate::workloads::{Contestant, Group, parse_count};

/// The default publish rate of the latency workload (group `b`), in messages per second.
pub const RATE: f64 = 2000.0;

/// Benchmarks Dwell against other brokers or builds.
#[derive(Debug, Parser)]
#[command(name = "dwell-bench", version)]
pub struct Arguments {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
    /// Path to the `dwell` binary [default: next to this program]
    #[arg(long, global = true, env = "DWELL_BINARY")]
    pub dwell: Option<PathBuf>,
}

/// The subcommands of `dwell-bench`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Benchmark several systems in alternating rounds
    Run(Box<RunArguments>),
    /// Run a three-minute benchmark of Dwell: throughput, fixed-rate latency, backlog, delays and failover
    Quick(QuickArguments),
    /// Measure how a malicious user affects the publish latency of other users
    Attacks(AttackArguments),
    /// Benchmark namespaces: scaling, leader balancing, fsyncs, idle cost, failover and replica moves
    Namespaces(NamespaceArguments),
    /// Benchmark the web console: timeline latency, and the effect of open consoles on throughput
    Console(ConsoleArguments),
    /// Compare `dwell import messages` with `dwell bench` on one node
    Import(ImportArguments),
    /// Measure the outbox relay's rate and latency, and its cost to PostgreSQL
    Outbox(OutboxArguments),
    /// Benchmark backups to S3: the cost of the archive, the speed of replay, and the size of a second backup
    Backup(BackupArguments),
    /// Measure recalls by ID in a deep backlog, on a normal and on a slow disk
    Orders(OrderArguments),
    /// Publish, recall and consume orders for an hour, and sample lateness, memory and disk use
    Steady(SteadyArguments),
    /// Check the ratios between two builds in earlier results against their targets
    Ratios(ReportArguments),
    /// Generate tables from earlier results
    Report(ReportArguments),
    /// Generate the load described on standard input
    #[command(hide = true)]
    Load,
}

/// The paths of the other brokers and the output directory.
#[derive(Debug, Clone, Args)]
pub struct Paths {
    /// Directory that contains RabbitMQ's scripts
    #[arg(long, default_value = "/usr/lib/rabbitmq/bin")]
    pub rabbitmq: PathBuf,
    /// Path to the `nats-server` binary
    #[arg(long, default_value = "nats-server")]
    pub nats: PathBuf,
    /// Additional `nats-server` (2.10 or later) to benchmark with `sync_interval: always`
    #[arg(long, env = "NATS_SYNCED")]
    pub nats_synced: Option<PathBuf>,
    /// Output directory for results and tables
    #[arg(long, default_value = "target/bench")]
    pub output: PathBuf,
}

/// The arguments for the `run` subcommand.
#[derive(Debug, Clone, Args)]
pub struct RunArguments {
    /// Program and output paths
    #[command(flatten)]
    pub paths: Paths,
    /// Systems to benchmark
    #[arg(long, value_delimiter = ',', default_value = "dwell,rabbitmq,nats")]
    pub systems: Vec<Kind>,
    /// Additional `dwell` binary to compare against
    #[arg(long)]
    pub before: Option<PathBuf>,
    /// Workload groups to run
    #[arg(long, value_delimiter = ',', default_value = "a,b,c,d,e")]
    pub workloads: Vec<Group>,
    /// Run only workloads whose name contains one of these texts
    // Names contain commas, so each text is a separate argument.
    #[arg(long, num_args = 1..)]
    pub only: Vec<String>,
    /// Number of nodes. Fewer than three requires `--systems dwell`, and skips the failover workload (group `e`)
    #[arg(long, default_value_t = NODES, value_parser = RangedU64ValueParser::<usize>::new().range(1..=NODES as u64))]
    pub nodes: usize,
    /// Number of rounds. Each round runs every workload once on every system
    #[arg(long, default_value_t = 5)]
    pub rounds: usize,
    /// Duration of each throughput, latency and fixed-rate delay measurement, in seconds
    #[arg(long, default_value_t = 8.0)]
    pub seconds: f64,
    /// Run the throughput workload (group `a`) with every combination of body size, in-flight limit and queue count
    #[arg(long)]
    pub full: bool,
    /// Publish rate of the latency workload (group `b`), in messages per second
    #[arg(long, default_value_t = RATE)]
    pub rate: f64,
    /// Backlog sizes for the backlog workload (group `c`), in messages
    #[arg(long, value_delimiter = ',', value_parser = parse_count, default_value = "1m")]
    pub depth: Vec<u64>,
    /// Evict the servers' files from the page cache every second while a backlog drains (group `c`)
    #[arg(long)]
    pub cold_cache: bool,
    /// Backlog sizes for the delayed-message and job workloads (groups `d` and `g`), in messages
    #[arg(long, value_delimiter = ',', value_parser = parse_count, default_value = "1m")]
    pub pending: Vec<u64>,
    /// Number of messages that become due within one second in the burst workload (group `d`)
    #[arg(long, value_parser = parse_count, default_value = "1m")]
    pub burst: u64,
    /// Lowest expected publish rate of the burst workload, in messages per second. It determines when the burst is due
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub burst_publish_rate: u64,
    /// Number of times to inject each fault per round in the failover workload (group `e`)
    #[arg(long, default_value_t = 20)]
    pub faults: usize,
}

/// Arguments for the `quick` subcommand.
#[derive(Debug, Clone, Args)]
pub struct QuickArguments {
    /// Program and output paths
    #[command(flatten)]
    pub paths: Paths,
}

/// The arguments for the `report` and `ratios` subcommands.
#[derive(Debug, Clone, Args)]
pub struct ReportArguments {
    /// Directory to read results from and write the report to
    #[arg(long, default_value = "target/bench")]
    pub output: PathBuf,
}

impl RunArguments {
    /// Returns the systems to benchmark, including the `--before` build.
    pub fn contestants(&self, dwell: &Path) -> anyhow::Result<Vec<Contestant>> {
        let nodes = self.nodes;
        anyhow::ensure!(nodes == NODES || self.systems == [Kind::Dwell], "`--nodes {nodes}` needs `--systems dwell`");
        let mut contestants = self.paths.contestants(dwell, &self.systems, nodes);
        if let Some(before) = &self.before {
            for (label, kind) in [(BEFORE, Kind::Dwell), ("before-amqp", Kind::DwellAmqp)] {
                if self.systems.contains(&kind) {
                    let programs = self.paths.programs(&existing(before)?);
                    contestants.push(Contestant { label: label.to_owned(), kind, programs, nodes });
                }
            }
        }
        Ok(contestants)
    }
}

impl Paths {
    /// Returns the paths of the broker programs.
    fn programs(&self, dwell: &Path) -> Programs {
        Programs { dwell: dwell.to_owned(), rabbitmq: self.rabbitmq.clone(), nats: self.nats.clone() }
    }

    /// Returns the systems to benchmark for `kinds`. If `kinds` includes NATS, the `--nats-synced` server is added too.
    pub fn contestants(&self, dwell: &Path, kinds: &[Kind], nodes: usize) -> Vec<Contestant> {
        let programs = self.programs(dwell);
        let mut contestants = Vec::new();
        for kind in kinds {
            let label = kind.name().to_owned();
            contestants.push(Contestant { label, kind: *kind, programs: programs.clone(), nodes });
            if let (Kind::Nats, Some(nats)) = (kind, &self.nats_synced) {
                let programs = Programs { nats: nats.clone(), ..programs.clone() };
                contestants.push(Contestant { label: "nats-synced".to_owned(), kind: *kind, programs, nodes });
            }
        }
        contestants
    }
}

/// Returns the path of the `dwell` binary. If `named` is `None`, looks in the directory of this executable.
pub fn dwell(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    match named {
        Some(path) => existing(path),
        None => existing(&std::env::current_exe()?.with_file_name("dwell")),
    }
}

/// Returns the absolute path of the binary. A relative path would break for servers that run in a different working
/// directory.
fn existing(dwell: &Path) -> anyhow::Result<PathBuf> {
    let found = std::fs::canonicalize(dwell);
    found.with_context(|| format!("cannot find {}; run `make build`", dwell.display()))
}
