//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use dwell_jepsen::scenarios::Scenario;

/// Inject faults into a cluster of `dwell` servers and check the history that its clients recorded
#[derive(Debug, Parser)]
#[command(version)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Break(BreakCommand),
    /// Put a cluster with an archive through an incident, and check what is in effect after the recovery
    Incident(IncidentArguments),
    /// Check the saved history of an earlier run
    Check(CheckArguments),
}

/// The subcommands that start a cluster on the test network.
#[derive(Debug, Subcommand)]
pub enum BreakCommand {
    /// Start a cluster, inject faults under load, and check the history
    Run(RunArguments),
    /// Test each fault on its own, then several at a time
    Suite(SuiteArguments),
    /// Run one cluster for a long time to detect resource leaks
    Soak(SoakArguments),
    /// Destroy all nodes under load and faults, restore them from the archive, and check what is in effect
    Disaster(DisasterArguments),
}

#[derive(Debug, Clone, Args)]
pub struct CheckArguments {
    /// Results directory of the run
    pub directory: PathBuf,
}

/// Options shared by the subcommands that start a cluster.
#[derive(Debug, Clone, Args)]
pub struct CommonArguments {
    /// Path to the `dwell` binary
    #[arg(long, value_name = "PATH")]
    pub binary: PathBuf,

    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=9))]
    pub nodes: u64,

    /// Seed that determines the workload, the faults and the affected nodes (default: random)
    #[arg(long)]
    pub seed: Option<u64>,

    /// Directory for the history, report, logs and disk images. Earlier results are overwritten
    #[arg(long, default_value = "jepsen-results")]
    pub directory: PathBuf,

    /// Size of each node's disk, in MiB
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(128..))]
    pub disk_mib: u64,

    /// Total number of client requests per second
    #[arg(long, default_value_t = 200.0)]
    pub rate: f64,

    /// Number of client processes of each kind: publishers, streaming consumers and polling consumers
    #[arg(long, default_value_t = 8)]
    pub processes: u32,
}

#[derive(Debug, Clone, Args)]
pub struct RunArguments {
    #[command(flatten)]
    pub common: CommonArguments,

    /// Duration of the fault injection phase
    #[arg(long, default_value = "60s", value_parser = dwell_proto::duration::parse)]
    pub time_limit: Duration,

    /// Comma-separated list of faults to inject one at a time. Also accepts `mixed` or `none`
    #[arg(long, default_value = "mixed", value_delimiter = ',')]
    pub nemesis: Vec<String>,

    /// Comma-separated scenarios to run before the other faults. Every scenario runs, even if the time limit is
    /// exceeded
    #[arg(long, value_delimiter = ',')]
    pub scenarios: Vec<Scenario>,

    /// Inject up to three of the faults at a time, with shorter quiet periods between them
    #[arg(long)]
    pub together: bool,

    /// Run the workload in a namespace that is replicated on three of the nodes, alongside other namespaces
    #[arg(long)]
    pub namespaces: bool,

    /// Give that namespace three partitions
    #[arg(long, requires = "namespaces")]
    pub partitioned: bool,
}

#[derive(Debug, Clone, Args)]
pub struct SuiteArguments {
    #[command(flatten)]
    pub common: CommonArguments,

    /// Inject each fault once, then briefly combine faults (about 10 minutes)
    #[arg(long, conflicts_with = "minutes")]
    pub short: bool,

    /// Approximate total duration, in minutes. The suite runs longer if necessary to inject every fault at least once
    #[arg(long, default_value_t = 10)]
    pub minutes: u64,

    /// Repeat only the run with this name. Also set --seed to the seed that was printed for that run
    #[arg(long, value_name = "NAME", conflicts_with = "minutes")]
    pub only: Option<String>,

    /// Use a non-default namespace for the workload in every run (by default, only some runs do)
    #[arg(long)]
    pub namespaces: bool,
}

#[derive(Debug, Clone, Args)]
pub struct DisasterArguments {
    #[command(flatten)]
    pub common: CommonArguments,

    /// Duration of the random faults that precede the bucket outage and the loss of the cluster
    #[arg(long, default_value = "40s", value_parser = dwell_proto::duration::parse)]
    pub time_limit: Duration,
}

#[derive(Debug, Clone, Args)]
pub struct IncidentArguments {
    /// Incident to simulate
    pub incident: Incident,

    /// Path to the `dwell` binary
    #[arg(long, value_name = "PATH")]
    pub binary: PathBuf,

    /// Seed that determines the faults and their timing (default: random)
    #[arg(long)]
    pub seed: Option<u64>,

    /// Directory in which each run gets a subdirectory for its data and logs. That of a run that passes is deleted
    #[arg(long, default_value = "jepsen-results")]
    pub directory: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Incident {
    /// The bucket is unreachable while more passes through the cluster than its disks hold
    LongOutage,
    /// Leaders are killed, stopped and frozen while the bucket is mostly unreachable
    Failovers,
    /// All nodes return to a snapshot of their machines
    Rollback,
    /// The majority is lost, and the survivor is behind the archive
    Salvage,
}

#[derive(Debug, Clone, Args)]
pub struct SoakArguments {
    #[command(flatten)]
    pub common: CommonArguments,

    /// Duration of the soak test, in minutes
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..))]
    pub minutes: u64,
}
