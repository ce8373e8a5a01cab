//! Web console benchmarks: the latency of the timeline, and the effect of open consoles and searches on other clients.

mod api_client;
mod backlog;
mod latency;
mod search;
mod throughput;

use std::path::Path;

use anyhow::Context as _;
use clap::{Args, ValueEnum};

use crate::workloads::parse_count;

/// Arguments for the `console` subcommand.
#[derive(Debug, Clone, Args)]
pub struct ConsoleArguments {
    /// Benchmarks to run [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Number of rounds. The cases of a benchmark take turns in each round
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of scheduled messages for the `timeline` and `search` benchmarks
    #[arg(long, value_parser = parse_count, default_value = "10m")]
    pending: u64,
    /// Number of queues for the `queues` benchmark
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    queues: u64,
    /// Number of simulated consoles for the `throughput` benchmark
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    consoles: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Compare the latency of the timeline with few and with many scheduled messages
    Timeline,
    /// Compare the latency of the timeline with the same messages in one queue and in many queues
    Queues,
    /// Compare throughput with and without open consoles
    Throughput,
    /// Compare another queue's confirm latency with and without running searches
    Search,
}

/// Runs the selected benchmarks and prints a table for each.
pub async fn run(arguments: &ConsoleArguments, dwell: &Path) -> anyhow::Result<()> {
    let ConsoleArguments { rounds, pending, queues, consoles, .. } = *arguments;
    let parts = if arguments.only.is_empty() { Part::value_variants() } else { &arguments.only };
    for part in parts {
        let table = match part {
            Part::Timeline => latency::by_messages(dwell, pending, rounds).await,
            Part::Queues => latency::by_queues(dwell, queues, rounds).await,
            Part::Search => search::by_searches(dwell, pending, rounds).await,
            Part::Throughput => throughput::by_consoles(dwell, consoles, rounds).await,
        };
        println!("{}", table.with_context(|| format!("{part:?}"))?);
    }
    Ok(())
}
