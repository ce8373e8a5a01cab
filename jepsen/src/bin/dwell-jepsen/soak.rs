//! One cluster for hours: clients that do the same all the time, faults of processes and disks, and whether the nodes need more
//! and more.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_jepsen::growth::{Sample, judge, plot};
use dwell_jepsen::harness::ClusterDoors;
use dwell_jepsen::harness::{Cluster, Fault, Pace, Sandbox, Selection};
use dwell_jepsen::history::Recorder;
use dwell_jepsen::workload::Workload;
use parking_lot::Mutex;

use crate::arguments::SoakArguments;
use crate::outcome::{RunOutcome, table};
use crate::run::{Act, Cast, PlannedRun, begin, clients, start};

/// In turn, also from one round to the next.
const FAULTS: [Fault; 4] = [Fault::KillOne, Fault::DiskFull, Fault::RollingRestart, Fault::Pause];
/// Mostly nothing goes wrong.
const PACE: Pace = Pace { quiet_ms: 10_000..=14_000, length_ms: 5_000..=9_000 };
/// After so long everything is brought out and checked, deleted, and declared anew: a history of hours fits into no memory.
const ROUND: Duration = Duration::from_secs(100);
/// About what a round takes beyond its time.
const OVERHEAD: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Says whether nothing was found, and nothing grows.
pub async fn soak(arguments: &SoakArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let common = &arguments.common;
    let seed = common.seed.unwrap_or_else(|| rand::random::<u64>() >> 32);
    println!("soak, seed {seed}, {}", common.directory.display());
    // What a process needs more and more of shows in one that is never started anew.
    let spared = common.nodes;
    let recorder = Recorder::new(tokio::time::Instant::now());
    begin(&recorder, common.nodes);
    let cluster =
        start(common, &common.directory, seed, Cast { spared: Some(spared), ..Cast::default() }, &recorder, sandbox)
            .await?;
    let samples = Mutex::default();
    let outcomes = async {
        let (began, length) = (Instant::now(), Duration::from_secs(arguments.minutes * 60));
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
                seed: seed.wrapping_add(outcomes.len() as u64),
                time_limit: ROUND,
                directory: common.directory.join(format!("round-{}", outcomes.len() + 1)),
            };
            recorder.begin_anew();
            begin(&recorder, common.nodes);
            let outcome = Act::plan(common, &planned, sandbox).perform(common, &planned, &cluster, &recorder).await?;
            print!("{}", outcome.text());
            if outcome.passed() {
                let cannot_remove = || format!("cannot remove {}", planned.directory.display());
                std::fs::remove_dir_all(&planned.directory).with_context(cannot_remove)?;
            }
            outcomes.push(outcome);
            let workload =
                Workload::new(seed, ROUND, common.processes, common.rate, Arc::new(ClusterDoors(cluster.clone())));
            workload.remove(&clients(&cluster)?[0]).await.context("cannot delete the workload's queues")?;
        }
        anyhow::Ok(outcomes)
    };
    let outcomes = tokio::select! {
        outcomes = outcomes => outcomes?,
        never = look(&cluster, &samples) => match never {},
    };
    println!("{}", table(&outcomes));
    let samples = samples.into_inner();
    let path = common.directory.join("usage.svg");
    std::fs::write(&path, plot(&samples)?).with_context(|| format!("cannot write {}", path.display()))?;
    let findings = judge(&samples, spared);
    println!("{}{} shows it", findings.table, path.display());
    match &findings.growing {
        None => println!("NOT CHECKED: whether it grows. That takes 20 minutes at least"),
        Some(growing) => growing.iter().for_each(|what| println!("VIOLATION: it grows: {what}")),
    }
    Ok(outcomes.iter().all(RunOutcome::passed) && findings.growing.is_none_or(|growing| growing.is_empty()))
}

/// Writes down what the nodes take, again and again.
async fn look(cluster: &Cluster, samples: &Mutex<Vec<Sample>>) -> Infallible {
    let began = Instant::now();
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    loop {
        ticks.tick().await;
        let usage = tokio::task::block_in_place(|| cluster.usage());
        let at = began.elapsed();
        samples.lock().extend(usage.into_iter().map(|(node, usage)| Sample { at, node, usage }));
    }
}
