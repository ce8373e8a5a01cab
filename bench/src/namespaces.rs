//! What namespaces bring and cost: throughput by nodes and leaders, shared fsyncs, rest, failover and moves.

mod failover;
mod idle;
mod moving;
mod quota;
mod scene;
mod table;
mod throughput;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, ValueEnum};

use self::table::compare;
use crate::workloads::parse_count;

/// Arguments of `namespaces`.
#[derive(Debug, Clone, Args)]
pub struct NamespaceArguments {
    /// The `dwell` binary [default: the one beside this program]
    #[arg(long, env = "DWELL_BINARY")]
    pub dwell: Option<PathBuf>,
    /// Only these
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Each round measures every case once, on a cluster of its own
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How long a load publishes, and idle nodes are looked at
    #[arg(long, default_value_t = 4.0, value_parser = positive)]
    seconds: f64,
    /// scale, spread: how much of a core each node has
    #[arg(long, default_value_t = 0.2, value_parser = positive)]
    cores: f64,
    /// fsync, move: messages a second of the steady load
    #[arg(long, default_value_t = 2000.0, value_parser = positive)]
    rate: f64,
    /// idle: namespaces
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    idle: u32,
    /// failover: namespaces that the killed node leads
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    led: u32,
    /// move: messages that are pending in the namespace
    #[arg(long, value_parser = parse_count, default_value = "1m")]
    pending: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Ten namespaces on five small nodes, against one on three
    Scale,
    /// Leaders spread over three small nodes, against all on one
    Spread,
    /// Sixteen namespaces against one: fsyncs at the same rate, and the most that goes
    Fsync,
    /// A quiet queue beside others at full load: in one namespace with them, and in its own
    Neighbours,
    /// What namespaces cost that do nothing
    Idle,
    /// A node that leads many namespaces is killed
    Failover,
    /// A namespace with pending messages is moved under load
    Move,
}

/// Measures, and prints a table for each part.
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
            let cases = [("1 namespace, 3 nodes", (1, 3)), ("10 namespaces, 5 nodes", (10, 5))];
            let measure = async |(namespaces, nodes)| throughput::scale(dwell, namespaces, nodes, cores, seconds).await;
            compare(&format!("scale: nodes of {cores} cores"), &cases, rounds, measure).await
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
            compare(&format!("idle: {idle} namespaces"), &[("the node with most", ())], rounds, measure).await
        }
        Part::Failover => {
            let measure = async |is_busy| failover::measure(dwell, led, is_busy).await;
            compare(&format!("failover: {led} leaders"), &[("resting", false), ("busy", true)], rounds, measure).await
        }
        Part::Move => {
            let measure = async |()| moving::measure(dwell, pending, rate, seconds).await;
            let title = format!("move: {pending} pending, {rate} delayed messages/s");
            compare(&title, &[("its leader is drained", ())], rounds, measure).await
        }
    }
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    number.ok_or_else(|| format!("{text}: not a number above 0"))
}
