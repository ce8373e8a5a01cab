//! Namespace benchmarks: throughput, shared fsyncs, hibernation, failover and replica moves.

mod failover;
mod idle;
mod partitions;
mod replica_move;
mod quota;
pub mod fixture;
pub mod table;
mod throughput;

use std::path::Path;

use anyhow::Context as _;
use clap::{Args, ValueEnum};

use self::table::compare;
use crate::workloads::parse_count;

/// Arguments for the `namespaces` subcommand.
#[derive(Debug, Clone, Args)]
pub struct NamespaceArguments {
    /// Benchmarks to run [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Number of rounds. Each round runs every case once on a new cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 4.0, value_parser = positive)]
    seconds: f64,
    /// CPU quota per node for the `scale`, `partitions` and `spread` benchmarks, in cores
    #[arg(long, default_value_t = 0.2, value_parser = positive)]
    cores: f64,
    /// Publish rate for the `fsync` and `move` benchmarks, in messages per second
    #[arg(long, default_value_t = 2000.0, value_parser = positive)]
    rate: f64,
    /// Number of namespaces for the `idle` benchmark
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    idle: u32,
    /// Number of namespaces that lose their leader in the `failover` benchmark
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    led: u32,
    /// Number of scheduled messages for the `move` benchmark
    #[arg(long, value_parser = parse_count, default_value = "1m")]
    pending: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Compare throughput under a CPU quota: nine namespaces on nine nodes versus one namespace on three nodes
    Scale,
    /// Compare one queue under a CPU quota: nine partitions on nine nodes versus an ordinary namespace on three nodes
    Partitions,
    /// Compare throughput under a CPU quota with leaders spread across three nodes versus all on one node
    Spread,
    /// Compare the fsync rate and maximum throughput of 16 namespaces with those of a single namespace
    Fsync,
    /// Measure how busy queues affect the latency of a quiet queue, within one namespace and across namespaces
    Neighbours,
    /// Measure the resource usage of idle namespaces
    Idle,
    /// Kill a node that leads many namespaces
    Failover,
    /// Move a busy namespace with scheduled messages to another node
    Move,
}

/// Runs the selected benchmarks and prints a table for each.
pub async fn run(arguments: &NamespaceArguments, dwell: &Path) -> anyhow::Result<()> {
    let parts = if arguments.only.is_empty() { Part::value_variants() } else { &arguments.only };
    for part in parts {
        println!("{}", measure(*part, arguments, dwell).await.with_context(|| format!("{part:?}"))?);
    }
    Ok(())
}

async fn measure(part: Part, arguments: &NamespaceArguments, dwell: &Path) -> anyhow::Result<String> {
    let NamespaceArguments { rounds, seconds, cores, rate, idle, led, pending, .. } = *arguments;
    match part {
        Part::Scale => {
            let cases = [("1 namespace, 3 nodes", (1, 3)), ("9 namespaces, 9 nodes", (9, 9))];
            let measure = async |(namespaces, nodes)| throughput::scale(dwell, namespaces, nodes, cores, seconds).await;
            compare(&format!("scale: nodes of {cores} cores"), &cases, rounds, measure).await
        }
        Part::Partitions => {
            let cases = [("ordinary, 3 nodes", (0, 3)), ("9 partitions, 9 nodes", (9, 9))];
            let measure = async |(count, nodes)| partitions::measure(dwell, count, nodes, cores, seconds).await;
            compare(&format!("partitions: nodes of {cores} cores"), &cases, rounds, measure).await
        }
        Part::Spread => {
            let cases = [("led by one node", 1), ("leaders spread", 3)];
            let measure = async |leading| throughput::spread(dwell, leading, cores, seconds).await;
            compare(&format!("spread: 9 namespaces, 3 nodes of {cores} cores"), &cases, rounds, measure).await
        }
        Part::Fsync => {
            let cases = [("1 namespace", 1), ("16 namespaces", 16)];
            let measure = async |namespaces| throughput::fsync(dwell, namespaces, rate, seconds).await;
            compare(&format!("fsync: steady is {rate} messages/s"), &cases, rounds, measure).await
        }
        Part::Neighbours => {
            let cases = [("all in one namespace", 1), ("each in its own", throughput::BUSY_QUEUES + 1)];
            let measure = async |namespaces| throughput::neighbours(dwell, namespaces, seconds).await;
            compare("neighbours: a quiet queue beside busy ones", &cases, rounds, measure).await
        }
        Part::Idle => {
            let measure = async |()| idle::measure(dwell, idle, seconds).await;
            compare(&format!("idle: {idle} namespaces"), &[("worst node", ())], rounds, measure).await
        }
        Part::Failover => {
            let measure = async |is_busy| failover::measure(dwell, led, is_busy).await;
            compare(&format!("failover: {led} leaders"), &[("hibernated", false), ("busy", true)], rounds, measure)
                .await
        }
        Part::Move => {
            let measure = async |()| replica_move::measure(dwell, pending, rate, seconds).await;
            let title = format!("move: {pending} pending, {rate} delayed messages/s");
            compare(&title, &[("its leader is drained", ())], rounds, measure).await
        }
    }
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    number.ok_or_else(|| format!("must be a number greater than 0 (got `{text}`)"))
}
