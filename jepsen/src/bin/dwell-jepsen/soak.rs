//! The soak test, which checks for resource leaks. It runs one cluster for hours under a steady workload while
//! injecting process and disk faults.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_checker::history::Recorder;
use dwell_jepsen::growth::{Sample, judge, plot};
use dwell_jepsen::harness::{Cluster, ClusterGateways, Fault, Pace, Sandbox, Selection};
use dwell_jepsen::workload::Workload;
use parking_lot::Mutex;

use crate::arguments::SoakArguments;
use crate::outcome::{RunOutcome, table};
use crate::run::{Act, PlannedRun, Requirements, begin, clients, start};

/// The faults to inject, in round-robin order. Each round of the soak test resumes where the previous round stopped.
const FAULTS: [Fault; 4] = [Fault::KillOne, Fault::DiskFull, Fault::RollingRestart, Fault::Pause];
/// The duration of faults and of the pauses between them, chosen so that the cluster is healthy most of the time.
const PACE: Pace = Pace { quiet_ms: 10_000..=14_000, length_ms: 5_000..=9_000 };
/// The duration of a round. After each round, the history is checked and the queues are recreated, because hours of
/// history would not fit in memory.
const ROUND: Duration = Duration::from_secs(100);
/// The approximate time that each soak test round takes in addition to running the workload.
const OVERHEAD: Duration = Duration::from_secs(20);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the soak test. Returns `true` if it finds no violations and no growth in resource usage.
pub async fn soak(arguments: &SoakArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let common = &arguments.common;
    let seed = common.seed.unwrap_or_else(|| rand::random::<u64>() >> 32);
    println!("soak, seed {seed}, {}", common.directory.display());
    // Exempt one node from faults, because a leak is visible only in a process that never restarts.
    let spared = common.nodes;
    let recorder = Recorder::new(tokio::time::Instant::now());
    begin(&recorder, common.nodes);
    let cluster = start(
        common,
        &common.directory,
        seed,
        Requirements { spared: Some(spared), ..Requirements::default() },
        &recorder,
        sandbox,
    )
    .await?;
    let samples = Mutex::default();
    let outcomes = async {
        let began = Instant::now();
        let length = Duration::from_secs(arguments.minutes * 60);
        let mut outcomes: Vec<RunOutcome> = Vec::new();
        while outcomes.is_empty() || began.elapsed() + ROUND + OVERHEAD <= length {
            let mut faults = FAULTS;
            faults.rotate_left(
                outcomes.iter().map(|outcome| outcome.faults.injected.len()).sum::<usize>() % FAULTS.len(),
            );
            let planned = PlannedRun {
                scenarios: Vec::new(),
                name: format!("soak-{}", outcomes.len() + 1),
                selection: Selection::Alone(faults.to_vec()),
                pace: PACE,
                in_namespace: false,
                is_partitioned: false,
                seed: seed.wrapping_add(outcomes.len() as u64),
                time_limit: ROUND,
                directory: common.directory.join(format!("round-{}", outcomes.len() + 1)),
            };
            recorder.reset();
            begin(&recorder, common.nodes);
            let outcome = Act::plan(common, &planned, sandbox).perform(common, &planned, &cluster, &recorder).await?;
            print!("{}", outcome.text());
            if outcome.passed() {
                let cannot_remove = || format!("cannot remove {}", planned.directory.display());
                std::fs::remove_dir_all(&planned.directory).with_context(cannot_remove)?;
            }
            outcomes.push(outcome);
            let workload =
                Workload::new(seed, ROUND, common.processes, common.rate, Arc::new(ClusterGateways(cluster.clone())));
            workload.remove(&clients(&cluster)?[0]).await.context("cannot delete the workload's queues")?;
        }
        anyhow::Ok(outcomes)
    };
    let outcomes = tokio::select! {
        outcomes = outcomes => outcomes?,
        never = sample(&cluster, &samples) => match never {},
    };
    println!("{}", table(&outcomes));
    let samples = samples.into_inner();
    let path = common.directory.join("usage.svg");
    std::fs::write(&path, plot(&samples)?).with_context(|| format!("cannot write {}", path.display()))?;
    let findings = judge(&samples, spared);
    println!("{}resource usage charts: {}", findings.table, path.display());
    match &findings.growing {
        None => println!("NOT CHECKED: leak detection requires a run of at least 20 minutes"),
        Some(growing) => growing.iter().for_each(|what| println!("VIOLATION: resource usage is growing: {what}")),
    }
    Ok(outcomes.iter().all(RunOutcome::passed) && findings.growing.is_none_or(|growing| growing.is_empty()))
}

/// Samples the resource usage of each node periodically.
async fn sample(cluster: &Cluster, samples: &Mutex<Vec<Sample>>) -> Infallible {
    let began = Instant::now();
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    loop {
        ticks.tick().await;
        let usage = tokio::task::block_in_place(|| cluster.usage());
        let at = began.elapsed();
        samples.lock().extend(usage.into_iter().map(|(node, usage)| Sample { at, node, usage }));
    }
}
