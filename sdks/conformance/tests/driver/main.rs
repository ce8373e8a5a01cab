//! Runs the language-independent client conformance suite in `scenarios/` against real servers.
#![allow(clippy::unwrap_used, reason = "tests")]

mod proxy;
mod program;
mod scenario;
mod environment;
mod capabilities;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use self::capabilities::files_skipped_in_rust;
use self::environment::{Environment, PARTITIONS_VARIABLE};
use self::program::Program;
use self::scenario::scenarios;

/// The environment variable that holds the shell command for starting a client's conformance runner. If it is unset,
/// the Rust runner is used.
const PROGRAM_VARIABLE: &str = "DWELL_CONFORMANCE_PROGRAM";
/// The environment variable that selects which scenarios run. Its value must be a substring of the scenario's name or
/// file name.
const ONLY_VARIABLE: &str = "DWELL_CONFORMANCE_ONLY";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_passes_all_scenarios() {
    let mut scenarios = scenarios();
    let excluded = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("partitions.json")).unwrap();
    let excluded: BTreeMap<String, Vec<String>> = serde_json::from_str(&excluded).unwrap();
    for name in excluded.values().flatten() {
        let index = scenarios.iter().position(|(_, scenario)| scenario.name == *name);
        let index = index.unwrap_or_else(|| panic!("partitions.json names an unknown scenario: {name}"));
        if std::env::var(PARTITIONS_VARIABLE).is_ok() {
            scenarios.remove(index);
        }
    }

    let command = std::env::var(PROGRAM_VARIABLE).unwrap_or_else(|_| {
        let skipped = files_skipped_in_rust();
        scenarios.retain(|(file, _)| !skipped.contains(file));
        format!("'{}'", env!("CARGO_BIN_EXE_conformance-runner"))
    });
    let only = std::env::var(ONLY_VARIABLE).unwrap_or_default();
    scenarios.retain(|(subject, scenario)| subject.contains(&only) || scenario.name.contains(&only));
    assert!(!scenarios.is_empty(), "no scenario has {only:?} in its name");
    let mut environment = Environment::start().await;
    let mut program = Program::start(&command);
    let mut failures = Vec::new();
    for (subject, scenario) in &scenarios {
        let started = Instant::now();
        let result = scenario.run(&mut environment, &mut program).await;
        let seconds = started.elapsed().as_secs_f64();
        println!("{} {seconds:5.1} s  {}", if result.is_ok() { "      " } else { "FAILED" }, scenario.name);
        environment.restore().await;
        let result = if result.is_ok() { program.reset().await } else { result };
        if let Err(problem) = result {
            failures.push(format!("{subject}: {}\n{problem}", scenario.name));
            program = Program::start(&command);
        }
        environment.clear().await;
    }
    println!("{} scenarios with {command}", scenarios.len());
    assert!(failures.is_empty(), "{} of {} failed:\n\n{}", failures.len(), scenarios.len(), failures.join("\n\n"));
}
