//! Tests that the simulation is deterministic and detects deliberate defects.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::process::{Command, Output};

use dwell_jepsen::scenarios::Scenario;

/// The maximum number of seeds to try when checking that the simulation detects an injected defect. For example, most
/// seeds expose a disk that ignores sync requests.
const SEEDS: u64 = 40;

fn simulate(seed: u64, more: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate"));
    command.arg("--seed").arg(seed.to_string()).args(more).output().unwrap()
}

/// Returns the report of the first seed that fails.
fn first_report(sabotage: &str) -> String {
    let failed = (1..=SEEDS).map(|seed| simulate(seed, &["--sabotage", sabotage])).find(|run| !run.status.success());
    let report = String::from_utf8(failed.expect("no seed detected the defect").stderr).unwrap();
    println!("{report}");
    report
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    let usual = (1..=4).map(|seed| (seed, [].as_slice()));
    for (seed, more) in usual.chain((1..=2).map(|seed| (seed, ["--namespaces"].as_slice()))) {
        let [first, second] = [(); 2].map(|()| simulate(seed, more));
        let line = String::from_utf8(first.stdout).unwrap();
        assert!(line.contains("fingerprint"), "seed {seed}: {line}{}", String::from_utf8_lossy(&first.stderr));
        assert_eq!(line, String::from_utf8(second.stdout).unwrap());
    }
    let other = simulate(1, &["--without-faults"]);
    assert_ne!(other.stdout, simulate(1, &[]).stdout, "different runs must have different fingerprints");
}

#[test]
fn message_loss_from_an_unsynced_log_is_detected() {
    let report = first_report("lying-disks");
    assert!(report.contains("VIOLATION") || report.contains("UNFINISHED"), "{report}");
}

#[test]
fn an_unrecorded_majority_clock_error_is_detected() {
    let report = first_report("hidden-clocks");
    assert!(report.contains("cluster time follows the majority of the clocks"), "{report}");
}

#[test]
fn a_run_is_unaffected_by_pid_reuse() {
    // Create a stale directory named after the shell's PID, and then use `exec` to run the simulator with the same PID.
    let script = r#"mkdir -p "$1/dwell-simulation-$$" && touch "$1/dwell-simulation-$$/node-1" && exec "$0" --seed 1 --scratch "$1""#;
    let run = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_simulate"), env!("CARGO_TARGET_TMPDIR")])
        .output()
        .unwrap();
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
}

#[test]
fn clients_leave_a_leader_that_is_cut_off_alone_or_with_a_follower() {
    for (seed, nodes) in [(26, "nodes 3"), (16, "nodes 5")] {
        let run = simulate(seed, &["--without-faults", "--epilogue", "cut-off"]);
        assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains(nodes), "{run:?}");
    }
}

#[test]
fn a_cluster_survives_each_scenario() {
    for scenario in Scenario::CLASSES.concat().into_iter().filter(|scenario| !scenario.needs_log_files()) {
        // This seed produces a five-node cluster, which is large enough to move a replica to another node.
        let run = simulate(16, &["--without-faults", "--scenario", &scenario.to_string()]);
        assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains("nodes 5"), "{run:?}");
    }
}
