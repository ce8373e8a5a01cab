//! Each fault alone, in turn, then several at a time.

use std::time::{Duration, Instant};

use dwell_jepsen::harness::{Fault, Pace, Sandbox, Selection};
use dwell_jepsen::scenarios::Scenario;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::arguments::SuiteArguments;
use crate::outcome::table;
use crate::run::{PlannedRun, mix, once};

/// Time for one fault alone, with the quiet before and the recovery after it, and in the short suite.
const FAULT_ALONE: Duration = Duration::from_secs(13);
const FAULT_ALONE_SHORT: Duration = Duration::from_secs(8);
/// What each run needs besides: no fault begins shortly before its end.
const END: Duration = Duration::from_secs(8);
/// Time for one run with several faults at a time, and in the short suite.
const MIXED: Duration = Duration::from_secs(90);
const MIXED_SHORT: Duration = Duration::from_secs(45);
/// About what a run takes beyond its time: starting, emptying the queues, checking.
const OVERHEAD: Duration = Duration::from_secs(15);

/// The name of the run with staged faults.
const SCENARIOS: &str = "scenarios";
/// Typical duration of a scenario.
const SCENARIO: Duration = Duration::from_secs(10);

/// Faults that share a run, in turn. Those that destroy what was stored come in one of their own: they may leave nodes
/// behind that do not come back.
const GROUPS: [(&str, &[Fault]); 7] = [
    (
        "processes",
        &[Fault::KillOne, Fault::KillMinority, Fault::KillAll, Fault::Pause, Fault::RollingRestart, Fault::Membership],
    ),
    (
        "partitions",
        &[
            Fault::PartitionLeader,
            Fault::PartitionHalves,
            Fault::PartitionRing,
            Fault::PartitionBridge,
            Fault::PartitionOneWay,
        ],
    ),
    ("network-clocks", &[Fault::Latency, Fault::Loss, Fault::ClockStep, Fault::ClockSkew, Fault::ClockJump]),
    // In a run of their own, in which nothing is allowed for.
    ("clocks-minority", &[Fault::ClockMinority, Fault::ClockMinorityJump]),
    ("power-disks", &[Fault::PowerOne, Fault::PowerMinority, Fault::PowerAll, Fault::DiskFull, Fault::EmptyDisks]),
    ("operations", &[Fault::HandOver, Fault::Snapshots, Fault::PauseMajority, Fault::PauseDelivering, Fault::Backlog]),
    ("corruption", &[Fault::CorruptLog, Fault::CorruptState]),
];

/// The faults of a run that is always in a namespace: those that move replicas, or make them anew.
const OF_NAMESPACES: [Fault; 3] = [Fault::Moves, Fault::Membership, Fault::CorruptState];

/// Runs them all, and says whether nothing was found.
pub async fn suite(arguments: &SuiteArguments, sandbox: &Sandbox) -> anyhow::Result<bool> {
    let start = Instant::now();
    let first_seed = arguments.common.seed.unwrap_or_else(|| rand::random::<u64>() >> 32);
    let is_one_round = arguments.short || arguments.only.is_some();
    let budget = if is_one_round { Duration::ZERO } else { Duration::from_secs(arguments.minutes * 60) };
    let mut outcomes = Vec::new();
    for round in 0.. {
        let all_in_namespace = arguments.namespaces || round % 2 == 1;
        let usual = round_of_runs(arguments.short, all_in_namespace).into_iter().map(|run| (run, all_in_namespace));
        let besides = runs_of_namespaces(arguments.short).map(|run| (run, true));
        for ((name, selection, time_limit), in_namespace) in usual.chain(besides) {
            if arguments.only.as_ref().is_some_and(|only| *only != name) {
                continue;
            }
            // The first round is whole in any case: each fault comes at least once.
            if round > 0 && start.elapsed() + time_limit + OVERHEAD > budget {
                continue;
            }
            let seed = first_seed.wrapping_add(outcomes.len() as u64);
            let directory = arguments.common.directory.join(format!("{:02}-{name}", outcomes.len() + 1));
            let pace = if arguments.short { Pace::FAST } else { Pace::USUAL };
            let scenarios = if name == SCENARIOS { scenarios(arguments.short, seed) } else { Vec::new() };
            let planned = PlannedRun { name, selection, scenarios, pace, in_namespace, seed, time_limit, directory };
            let outcome = once(&arguments.common, &planned, sandbox).await?;
            print!("{}", outcome.text());
            outcomes.push(outcome);
        }
        if start.elapsed() + MIXED + OVERHEAD > budget {
            break;
        }
    }
    anyhow::ensure!(!outcomes.is_empty(), "--only matches no run; names that end in `-in-namespace` need --namespaces");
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
    // Last, where it is seen by who is shown only the end.
    for outcome in outcomes.iter().filter(|outcome| !outcome.passed()) {
        print!("FAILED: run {}, seed {}\n{}", outcome.name, outcome.seed, outcome.text());
    }
    Ok(outcomes.iter().all(|outcome| outcome.passed()))
}

/// Its name, its faults, and its time.
type Run = (String, Selection, Duration);

fn round_of_runs(short: bool, in_namespace: bool) -> Vec<Run> {
    let name = |name: &str| if in_namespace { format!("{name}-in-namespace") } else { name.to_owned() };
    let alone = GROUPS.iter().map(|(group, faults)| in_turn(name(group), faults, short));
    let mixed = |group: &str, faults, time_limit| (name(group), mix(faults, in_namespace), time_limit);
    let (all, right) = (mixable(), mixable_with_right_majority());
    let several = match short {
        true => vec![mixed("mixed", right, MIXED_SHORT)],
        false => vec![mixed("mixed", right, MIXED), mixed("mixed-all", all, MIXED)],
    };
    alone.chain(several).collect()
}

fn runs_of_namespaces(short: bool) -> [Run; 3] {
    let time_limit = if short { MIXED_SHORT } else { MIXED };
    let mixed = ("namespaces-mixed".to_owned(), mix(mixable_with_right_majority(), true), time_limit);
    let count = u32::try_from(scenarios(short, 0).len()).unwrap_or(1);
    let staged = (SCENARIOS.to_owned(), Selection::Alone(Vec::new()), SCENARIO * count);
    [in_turn("namespaces".to_owned(), &OF_NAMESPACES, short), mixed, staged]
}

/// Returns all scenarios, or one of each class for the short suite.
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

/// A backlog comes alone anyway, and brings a watermark along, at which disks would not become full.
fn mixable() -> Vec<Fault> {
    Fault::without_namespaces().into_iter().filter(|fault| *fault != Fault::Backlog).collect()
}

/// With a wrong majority only the pace of machine time can be judged; so there are runs without.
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
