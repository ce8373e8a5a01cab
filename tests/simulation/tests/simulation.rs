//! A run follows from its seed, and what is broken on purpose is noticed.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::process::{Command, Output};

use dwell_jepsen::scenarios::Scenario;

/// Within so many seeds a broken cluster is found out. Of lying disks, most seeds tell.
const SEEDS: u64 = 40;

fn simulate(seed: u64, more: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate"));
    command.arg("--seed").arg(seed.to_string()).args(more).output().unwrap()
}

/// The report of the first seed that fails.
fn first_report(sabotage: &str) -> String {
    let failed = (1..=SEEDS).map(|seed| simulate(seed, &["--sabotage", sabotage])).find(|run| !run.status.success());
    let report = String::from_utf8(failed.expect("no seed tells").stderr).unwrap();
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
    assert_ne!(other.stdout, simulate(1, &[]).stdout, "the fingerprint tells different runs apart");
}

#[test]
fn a_log_that_is_not_synced_loses_messages_and_that_is_noticed() {
    let report = first_report("lying-disks");
    assert!(report.contains("VIOLATION") || report.contains("UNFINISHED"), "{report}");
}

#[test]
fn a_wrong_majority_that_nobody_knows_of_moves_machine_time_and_that_is_noticed() {
    let report = first_report("hidden-clocks");
    assert!(report.contains("machine time is what a majority of the clocks agree on"), "{report}");
}

#[test]
fn a_run_finds_nothing_of_an_earlier_process_with_its_number() {
    // The shell's number stays with the program that takes its place.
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
        // Five nodes, so that a replica can be moved.
        let run = simulate(16, &["--without-faults", "--scenario", &scenario.to_string()]);
        assert!(run.status.success() && String::from_utf8_lossy(&run.stdout).contains("nodes 5"), "{run:?}");
    }
}
