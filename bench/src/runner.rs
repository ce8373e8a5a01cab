//! Runs workloads in turn and records their results.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::TempDir;

use crate::arguments::{QuickArguments, RATE, RunArguments};
use crate::assignment::Kind;
use crate::results::{self, Line, Results};
use crate::systems::NODES;
use crate::workloads::{Backlog, Contestant, Failover, Fault, Group, Idle, Jobs, Throughput, Workload, delay_suite};

/// The number of connections in the idle-connection workload.
const IDLE_CONNECTIONS: usize = 5000;
/// The duration of each timed workload in `dwell-bench quick`.
const QUICK_SECONDS: f64 = 4.0;
/// The number of messages in the backlog and delayed-message workloads of `dwell-bench quick`.
const QUICK_MESSAGES: u64 = 200_000;
/// The number of times that `dwell-bench quick` kills the leader.
const QUICK_FAULTS: usize = 3;

/// Runs `dwell-bench run`.
pub async fn run(arguments: &RunArguments, dwell: &Path) -> anyhow::Result<()> {
    let contestants = arguments.contestants(dwell)?;
    let mut workloads = Vec::new();
    for group in &arguments.workloads {
        workloads.extend(group_workloads(*group, arguments));
    }
    if !arguments.only.is_empty() {
        workloads.retain(|workload| arguments.only.iter().any(|text| workload.name().contains(text)));
    }
    anyhow::ensure!(!workloads.is_empty(), "no workload name matches `--only`");
    let plan = Plan { contestants, workloads, rounds: arguments.rounds, output: arguments.paths.output.clone() };
    plan.run().await
}

/// Runs `dwell-bench quick`.
pub async fn quick(arguments: &QuickArguments, dwell: &Path) -> anyhow::Result<()> {
    let contestants = arguments.paths.contestants(dwell, &[Kind::Dwell], NODES);
    let plan = Plan { contestants, workloads: quick_workloads(), rounds: 1, output: arguments.paths.output.clone() };
    plan.run().await
}

/// Returns the workloads that `dwell-bench quick` runs. They serve as a smoke test and are too short to give reliable
/// results.
fn quick_workloads() -> Vec<Workload> {
    let mut workloads: Vec<Workload> =
        Throughput::matrix(QUICK_SECONDS, false).into_iter().map(Workload::Throughput).collect();
    workloads.push(Workload::Throughput(Throughput::at_rate(RATE, QUICK_SECONDS)));
    workloads.push(Workload::Backlog(Backlog::immediate(QUICK_MESSAGES)));
    workloads.extend(delay_suite::quick(QUICK_MESSAGES, QUICK_SECONDS));
    workloads.push(Workload::Failover(Failover { fault: Fault::Kill, times: QUICK_FAULTS }));
    workloads
}

fn group_workloads(group: Group, arguments: &RunArguments) -> Vec<Workload> {
    match group {
        Group::A => {
            let matrix = Throughput::matrix(arguments.seconds, arguments.full);
            matrix.into_iter().map(Workload::Throughput).collect()
        }
        Group::B => vec![Workload::Throughput(Throughput::at_rate(arguments.rate, arguments.seconds))],
        Group::C => {
            let variants = |depth| Backlog::variants(depth, arguments.cold_cache);
            arguments.depth.iter().copied().flat_map(variants).map(Workload::Backlog).collect()
        }
        Group::D => {
            delay_suite::workloads(&arguments.pending, arguments.burst, arguments.burst_publish_rate, arguments.seconds)
        }
        Group::E => {
            let failover = |fault| Workload::Failover(Failover { fault, times: arguments.faults });
            [Fault::Kill, Fault::Freeze, Fault::Cut].map(failover).into()
        }
        Group::F => vec![Workload::Idle(Idle { connections: IDLE_CONNECTIONS })],
        Group::G => Jobs::all(&arguments.pending, arguments.seconds).into_iter().map(Workload::Jobs).collect(),
    }
}

/// The systems and workloads of a benchmark run.
pub struct Plan {
    /// The systems to measure.
    pub contestants: Vec<Contestant>,
    /// The workloads to run.
    pub workloads: Vec<Workload>,
    /// The number of rounds.
    pub rounds: usize,
    /// The output directory.
    pub output: PathBuf,
}

impl Plan {
    /// Runs every workload once per round on each system, rotating which system runs first.
    pub async fn run(&self) -> anyhow::Result<()> {
        let mut results = Results::open(&self.output)?;
        results.write(&results::environment())?;
        let mut known = Vec::new();
        let total =
            self.rounds * self.workloads.iter().map(|workload| self.participants(workload).len()).sum::<usize>();
        anyhow::ensure!(total > 0, "none of the selected systems supports the selected workloads");
        let mut done = 0;
        for round in 0..self.rounds {
            for workload in &self.workloads {
                let mut contestants = self.participants(workload);
                let first = round % contestants.len().max(1);
                contestants.rotate_left(first);
                for contestant in contestants {
                    done += 1;
                    let line = measure(workload, contestant, round, &mut results, &mut known).await?;
                    print_outcome(&line, done, total);
                    results.write(&line)?;
                }
            }
        }
        eprintln!("results are in {}", self.output.join(results::FILE_NAME).display());
        crate::report::write(&self.output)
    }

    fn participants(&self, workload: &Workload) -> Vec<&Contestant> {
        self.contestants.iter().filter(|contestant| workload.supports(contestant)).collect()
    }
}

async fn measure(
    workload: &Workload,
    contestant: &Contestant,
    round: usize,
    results: &mut Results,
    known: &mut Vec<String>,
) -> anyhow::Result<Line> {
    let directory = TempDir::with_prefix("dwell-bench-").context("cannot create a temporary directory")?;
    if !known.contains(&contestant.label) {
        let cluster = contestant.start(directory.path()).await?;
        let settings = cluster.settings();
        cluster.stop().await?;
        settings.iter().for_each(|(name, value)| eprintln!("{}: {name}: {value}", contestant.label));
        results.write(&Line::Settings { system: contestant.label.clone(), settings })?;
        known.push(contestant.label.clone());
    }
    // The suffix keeps the results for different cluster sizes apart in the report.
    let workload_name = match contestant.nodes {
        NODES => workload.name(),
        nodes => format!("{}, {nodes}-node cluster", workload.name()),
    };
    let system = contestant.label.clone();
    Ok(match workload.measure(contestant, directory.path()).await {
        Ok(outcome) => Line::Result { workload: workload_name, system, round, outcome },
        // Record the failure and continue, because the remaining measurements are still useful.
        Err(error) => Line::Failure { workload: workload_name, system, round, error: format!("{error:#}") },
    })
}

fn print_outcome(line: &Line, done: usize, total: usize) {
    match line {
        Line::Result { workload, system, round, outcome } => {
            eprintln!("[{done}/{total}] round {}, {workload}, {system}: {outcome}", round + 1);
        }
        Line::Failure { workload, system, round, error } => {
            eprintln!("[{done}/{total}] round {}, {workload}, {system}: FAILED: {error}", round + 1);
        }
        Line::Environment(_) | Line::Settings { .. } => {}
    }
}
