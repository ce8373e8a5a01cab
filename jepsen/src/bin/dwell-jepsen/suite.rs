//! The `suite` subcommand, which tests each fault on its own and then several at a time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use dwell_jepsen::harness::{Fault, Pace, Sandbox, Selection};
use dwell_jepsen::scenarios::Scenario;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::arguments::SuiteArguments;
use crate::outcome::table;
use crate::run::{PlannedRun, mix, once};

/// The time allowed for a single fault, including the quiet period before it and the recovery after it.
const FAULT_ALONE: Duration = Duration::from_secs(13);
const FAULT_ALONE_SHORT: Duration = Duration::from_secs(8);
/// Extra time at the end of each run, during which no new fault starts.
const END: Duration = Duration::from_secs(8);
/// The duration of a run with concurrent faults.
const MIXED: Duration = Duration::from_secs(90);
const MIXED_SHORT: Duration = Duration::from_secs(45);
/// The approximate time that each run spends starting the cluster, draining the queues and checking the history.
const OVERHEAD: Duration = Duration::from_secs(15);

/// The name of the run that executes the scenarios.
const SCENARIOS: &str = "scenarios";
/// The name of the run whose namespace has partitions.
const PARTITIONED: &str = "partitioned-mixed";
/// Typical duration of a scenario.
const SCENARIO: Duration = Duration::from_secs(10);

/// The faults grouped by test run. Within a run, they are injected one at a time. Corruption faults have their own run
/// because the affected nodes may never recover.
const GROUPS: [(&str, &[Fault]); 7] = [
    (
        "processes",
        &[
            Fault::KillOne,
            Fault::KillMinority,
            Fault::KillAll,
            Fault::Pause,
            Fault::RollingRestart,
            Fault::Restore,
            Fault::Membership,
        ],
    ),
    (
        "partitions",
        &[
            Fault::PartitionLeader,
            Fault::PartitionHalves,
            Fault::PartitionRing,
            Fault::PartitionBridge,
            Fault::PartitionOneWay,
            Fault::PartitionInbound,
            Fault::PartitionInboundLeader,
            Fault::PartitionLeaderMinority,
            Fault::PartitionNamespaceMajority,
        ],
    ),
    (
        "network-clocks",
        &[
            Fault::Latency,
            Fault::Loss,
            Fault::SlowClients,
            Fault::SlowPeers,
            Fault::ClockStep,
            Fault::ClockSkew,
            Fault::ClockJump,
        ],
    ),
    // Test these faults separately from the other clock faults. The other faults can skew a majority of the clocks,
    // which relaxes the timing checks for the rest of the run.
    ("clocks-minority", &[Fault::ClockMinority, Fault::ClockMinorityJump]),
    ("power-disks", &[Fault::PowerOne, Fault::PowerMinority, Fault::PowerAll, Fault::DiskFull, Fault::EmptyDisks]),
    (
        "operations",
        &[
            Fault::HandOver,
            Fault::Snapshots,
            Fault::PauseMajority,
            Fault::PauseDelivering,
            Fault::DiskLowOne,
            Fault::DiskLowAll,
            Fault::Backlog,
        ],
    ),
    ("corruption", &[Fault::CorruptLog, Fault::CorruptState]),
];

/// The faults that are always tested with namespaces enabled, because they disrupt `default` alone, or move or rebuild
/// replicas.
const NAMESPACE_FAULTS: [Fault; 5] = [
    Fault::PartitionInboundLeader,
    Fault::PartitionNamespaceMajority,
    Fault::Moves,
    Fault::Membership,
    Fault::CorruptState,
];

/// Runs the suite. Returns `true` if every run passed.
pub async fn suite(arguments: &SuiteArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let start = Instant::now();
    let first_seed = arguments.common.seed.unwrap_or_else(|| rand::random::<u64>() >> 32);
    let is_one_round = arguments.short || arguments.only.is_some();
    let budget = if is_one_round { Duration::ZERO } else { Duration::from_secs(arguments.minutes * 60) };
    let mut outcomes = Vec::new();
    for round in 0.. {
        let all_in_namespace = arguments.namespaces || round % 2 == 1;
        let usual = round_of_runs(arguments.short, all_in_namespace).into_iter().map(|run| (run, all_in_namespace));
        let besides = namespace_runs(arguments.short).map(|run| (run, true));
        let mut runs: VecDeque<_> = usual.chain(besides).collect();
        while let Some(((name, selection, time_limit), in_namespace)) = runs.pop_front() {
            if arguments.only.as_ref().is_some_and(|only| *only != name) {
                continue;
            }
            // The first round ignores the time budget so that each fault is injected at least once.
            if round > 0 && start.elapsed() + time_limit + OVERHEAD > budget {
                continue;
            }
            let seed = first_seed.wrapping_add(outcomes.len() as u64);
            let directory = arguments.common.directory.join(format!("{:02}-{name}", outcomes.len() + 1));
            let pace = if arguments.short { Pace::FAST } else { Pace::USUAL };
            let scenarios = if name == SCENARIOS { scenarios(arguments.short, seed) } else { Vec::new() };
            let is_partitioned = name == PARTITIONED;
            let planned = PlannedRun {
                name,
                selection,
                scenarios,
                pace,
                in_namespace,
                is_partitioned,
                seed,
                time_limit,
                directory,
            };
            let outcome = once(&arguments.common, &planned, sandbox).await?;
            print!("{}", outcome.text());
            // On a slow machine, the last faults of a group would otherwise never be tested.
            if !outcome.remaining.is_empty() {
                anyhow::ensure!(
                    !outcome.faults.injected.is_empty(),
                    "run {} injected no fault in {time_limit:?}; use a less loaded machine",
                    planned.name
                );
                runs.push_front((in_turn(planned.name, &outcome.remaining, arguments.short), in_namespace));
            }
            outcomes.push(outcome);
        }
        if start.elapsed() + MIXED + OVERHEAD > budget {
            break;
        }
    }
    anyhow::ensure!(!outcomes.is_empty(), "no run matches --only (runs named `*-in-namespace` require --namespaces)");
    for outcome in outcomes.iter().filter(|outcome| outcome.passed()) {
        print!("{}", outcome.text());
    }
    println!("{}", table(&outcomes));
    println!(
        "{} runs in {:.0?}; histories and logs in {}",
        outcomes.len(),
        start.elapsed(),
        arguments.common.directory.display()
    );
    // Print failures last so that they appear in the tail of a log.
    for outcome in outcomes.iter().filter(|outcome| !outcome.passed()) {
        print!("FAILED: run {}, seed {}\n{}", outcome.name, outcome.seed, outcome.text());
    }
    Ok(outcomes.iter().all(|outcome| outcome.passed()))
}

/// The name, faults and time limit of a run.
type Run = (String, Selection, Duration);

fn round_of_runs(short: bool, in_namespace: bool) -> Vec<Run> {
    let name = |name: &str| if in_namespace { format!("{name}-in-namespace") } else { name.to_owned() };
    let alone = GROUPS.iter().map(|(group, faults)| in_turn(name(group), faults, short));
    let mixed = |group: &str, faults, time_limit| (name(group), mix(faults, in_namespace), time_limit);
    let all = mixable();
    let right = mixable_with_right_majority();
    let several = match short {
        true => vec![mixed("mixed", right, MIXED_SHORT)],
        false => vec![mixed("mixed", right, MIXED), mixed("mixed-all", all, MIXED)],
    };
    alone.chain(several).collect()
}

fn namespace_runs(short: bool) -> [Run; 4] {
    let time_limit = if short { MIXED_SHORT } else { MIXED };
    let mixed = ("namespaces-mixed".to_owned(), mix(mixable_with_right_majority(), true), time_limit);
    let partitioned = (PARTITIONED.to_owned(), mixed.1.clone(), time_limit);
    let count = u32::try_from(scenarios(short, 0).len()).unwrap_or(1);
    let staged = (SCENARIOS.to_owned(), Selection::Alone(Vec::new()), SCENARIO * count);
    [in_turn("namespaces".to_owned(), &NAMESPACE_FAULTS, short), mixed, partitioned, staged]
}

/// Returns the scenarios to run: one from each class if `short` is set, and all of them otherwise.
fn scenarios(short: bool, seed: u64) -> Vec<Scenario> {
    if !short {
        return Scenario::CLASSES.concat();
    }
    let mut random = StdRng::seed_from_u64(seed);
    Scenario::CLASSES.iter().filter_map(|class| class.choose(&mut random).copied()).collect()
}

fn in_turn(name: String, faults: &[Fault], short: bool) -> Run {
    let one = if short { FAULT_ALONE_SHORT } else { FAULT_ALONE };
    (name, Selection::Alone(faults.to_vec()), one * u32::try_from(faults.len()).unwrap_or(1) + END)
}

/// Returns the faults that can be combined in one run. A disk watermark would prevent other faults from filling the
/// disks, and `restore` may wait for replica moves that another fault has blocked.
fn mixable() -> Vec<Fault> {
    Fault::without_namespaces()
        .into_iter()
        .filter(|fault| !fault.needs_watermark() && *fault != Fault::Restore)
        .collect()
}

/// Returns the faults that can be combined with others, except those that skew a majority of the clocks. If most clocks
/// are wrong, the checkers can verify only the rate of cluster time, not its value.
fn mixable_with_right_majority() -> Vec<Fault> {
    mixable().into_iter().filter(|fault| !fault.misleads_majority()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_in_one_group() {
        let mut grouped: Vec<Fault> = GROUPS.iter().flat_map(|(_, faults)| faults.to_vec()).collect();
        grouped.sort_unstable();
        assert_eq!(grouped, Fault::without_namespaces());
    }
}
