//! Tests that the simulation is deterministic and detects deliberate defects.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::BTreeSet;
use std::process::{Command, Output};

use dwell_jepsen::scenarios::Scenario;

/// The maximum number of seeds to try when checking that the simulation detects an injected defect. For example, most
/// seeds expose a disk that ignores sync requests.
const SEEDS: u64 = 40;

fn simulate(seed: u64, more: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate"));
    command.arg("--seed").arg(seed.to_string()).args(more).output().unwrap()
}

/// Returns the report of the first seed that fails, starting with one that is likely to.
fn first_report(sabotage: &str, likely: u64) -> String {
    let failed = (likely..likely + SEEDS)
        .map(|seed| simulate(seed, &["--sabotage", sabotage]))
        .find(|run| !run.status.success());
    let report = String::from_utf8(failed.expect("no seed detected the defect").stderr).unwrap();
    println!("{report}");
    report
}

/// Runs a seed in a process whose PID was used by an earlier run, which was killed and left its data behind.
fn simulate_after_a_killed_run(seed: u64, more: &[&str]) -> Output {
    // `exec` gives the simulator the shell's PID.
    let script =
        r#"mkdir -p "/dev/shm/dwell-simulation-$$" && touch "/dev/shm/dwell-simulation-$$/node-1" && exec "$@""#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", env!("CARGO_BIN_EXE_simulate"), "--seed", &seed.to_string()]);
    command.args(more).output().unwrap()
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    let fingerprints = [(1, &[][..]), (1, &["--namespaces", "--partitioned"])].map(|(seed, more)| {
        let [first, second] = [simulate, simulate_after_a_killed_run].map(|simulate| {
            let run = simulate(seed, more);
            assert!(run.status.success(), "{run:?}");
            String::from_utf8(run.stdout).unwrap()
        });
        assert_eq!(first, second);
        first.split_once("fingerprint").unwrap().1.to_owned()
    });
    assert_eq!(BTreeSet::from(fingerprints).len(), 2, "different runs must have different fingerprints");
}

#[test]
fn message_loss_from_an_unsynced_log_is_detected() {
    // A run can also fail because the cluster does not recover, which says nothing about the checkers.
    let is_detected = (1..=SEEDS)
        .map(|seed| simulate(seed, &["--sabotage", "lying-disks"]))
        .any(|run| !run.status.success() && String::from_utf8_lossy(&run.stderr).contains("VIOLATION"));
    assert!(is_detected, "no seed violated an invariant");
}

#[test]
fn an_unrecorded_majority_clock_error_is_detected() {
    // With this seed, all clocks are wrong from the start.
    let report = first_report("hidden-clocks", 6);
    assert!(report.contains("cluster time follows the majority of the clocks"), "{report}");
}

#[test]
fn clients_leave_a_leader_that_is_cut_off_alone_or_with_a_follower() {
    for (seed, nodes) in [(26, "nodes 3"), (16, "nodes 5")] {
        let run = simulate(seed, &["--without-faults", "--epilogue", "cut-off"]);
        assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains(nodes), "{run:?}");
    }
}

#[test]
fn a_connected_majority_serves_under_every_pattern_of_link_faults_among_three_nodes() {
    let run = simulate(26, &["--without-faults", "--epilogue", "every-link"]);
    assert!(run.status.success(), "{run:?}");
}

#[test]
fn a_connected_majority_serves_under_random_link_faults_among_five_nodes() {
    let run = simulate(16, &["--without-faults", "--epilogue", "links"]);
    assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains("nodes 5"), "{run:?}");
}

#[test]
fn a_cluster_survives_each_scenario() {
    // One run plays them all, because the workload that precedes them takes longer than a scenario.
    let scenarios = Scenario::CLASSES.concat().into_iter().filter(|scenario| !scenario.needs_log_files());
    let scenarios: Vec<String> = scenarios.map(|scenario| scenario.to_string()).collect();
    // This seed produces a five-node cluster, which is large enough to move a replica to another node.
    let run = simulate(16, &["--without-faults", "--scenarios", &scenarios.join(",")]);
    assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains("nodes 5"), "{run:?}");
}
