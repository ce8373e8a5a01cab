//! Runs scenarios (scripted fault sequences) while the workload continues.

use std::time::Duration;

use dwell_checker::history::Recorder;
use dwell_jepsen::harness::Cluster;
use dwell_jepsen::scenarios::{Scenario, Testbed};

/// The time limit for all nodes to become ready after a scenario.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The scenario results for one run.
#[derive(Debug, Default)]
pub struct ScenarioResults {
    /// The number of scenarios that were run.
    pub run: usize,
    /// Scenarios that were skipped, with the reason.
    pub skipped: Vec<(Scenario, &'static str)>,
    pub violations: Vec<String>,
}

/// Runs the scenarios in turn, and waits for the cluster to recover after each.
pub async fn run_all(
    scenarios: &[Scenario],
    seed: u64,
    cluster: &Cluster,
    recorder: &Recorder,
) -> anyhow::Result<ScenarioResults> {
    let mut results = ScenarioResults::default();
    for &scenario in scenarios {
        if !results.violations.is_empty() {
            results.skipped.push((scenario, "an earlier scenario failed"));
        } else if scenario.needs_partitions() && !cluster.network().is_switched() {
            results.skipped.push((scenario, "network faults are unavailable on this host"));
        } else {
            results.violations = run_one(scenario, seed.wrapping_add(scenario as u64), cluster, recorder).await?;
            results.run += 1;
        }
    }
    Ok(results)
}

/// Runs one scenario, heals the cluster, and returns any violations.
async fn run_one(scenario: Scenario, seed: u64, cluster: &Cluster, recorder: &Recorder) -> anyhow::Result<Vec<String>> {
    let print = |text: &str| println!("{:8.3} scenario    {scenario}: {text}", recorder.now().as_secs_f64());
    print("started");
    recorder.fault_started(scenario.to_string(), "scenario", cluster.members().iter().map(|node| format!("n{node}")));
    let failure = scenario.run(cluster, seed).await.err().map(|error| format!("{error:#}"));
    print(failure.as_deref().unwrap_or("passed"));
    cluster.network().heal();
    for node in cluster.members() {
        Testbed::start(cluster, node).await?;
    }
    recorder.fault_stopped(scenario.to_string(), "healed");
    let recovery = cluster.wait_recovered(RECOVERY_TIMEOUT, RECOVERY_TIMEOUT).await;
    Ok(failure.into_iter().chain(recovery.missing).map(|problem| format!("scenario {scenario}: {problem}")).collect())
}
