//! Demonstrates failover by killing the leader of a three-node cluster while delayed messages are pending.
//!
//! Exits with an error if a safety guarantee is violated. Timings depend on the host and its load, so they are printed
//! alongside the host's own latency and do not affect the exit status.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use dwell_e2e::history::{Verdict, Violation};
use dwell_e2e::host_latency::{HostLatency, HostProbe};
use dwell_e2e::report::milliseconds;
use dwell_e2e::scenario::{LeaderKill, ScenarioEvent};
use dwell_test_support::environment::TestCluster;

const MESSAGES: u64 = 6_000;
/// The target for the 99th percentile of delivery lateness on an otherwise idle host.
const LATENESS_P99_US_TARGET: u64 = 50_000;
const CONFIRM_GAP_US_TARGET: u64 = 1_000_000;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> anyhow::Result<ExitCode> {
    let job = LeaderKill {
        messages: MESSAGES,
        producers: 3,
        consumers: 3,
        publish_for: Duration::from_secs(12),
        delay_ms_max: 8_000,
        kill_after: Duration::from_secs(5),
        restart_after: Duration::from_secs(10),
    };
    println!("Starting a local three-node cluster ...");
    let cluster = TestCluster::start(&[]).await.context("cannot start the cluster")?;
    for node in cluster.nodes() {
        println!(
            "  node {}  address {}  metrics http://{}/metrics",
            node.id(),
            node.client_address(),
            node.http_address()
        );
    }
    println!(
        "{} producers publish {MESSAGES} messages over {:?}, with delays of up to {}s. {} consumers receive them.",
        job.producers,
        job.publish_for,
        job.delay_ms_max / 1000,
        job.consumers
    );
    let probe = HostProbe::start(&std::env::temp_dir())?;
    let verdict = job.run(&cluster, notify).await?;
    let host = probe.finish()?;
    println!();
    let passed = print_checks(&verdict);
    print_times(&verdict, &host);
    cluster.stop_all().await?;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn notify(event: ScenarioEvent) {
    match event {
        ScenarioEvent::Started => println!(),
        ScenarioEvent::Progress { elapsed, confirmed, deliveries } => {
            println!("{:>4} s  confirmed {confirmed:>5}  delivered {deliveries:>5}", elapsed.as_secs());
        }
        ScenarioEvent::Killed { node } => println!("        killed the leader, node {node}, with SIGKILL"),
        ScenarioEvent::Elected { node, after } => {
            println!("        node {node} took over as leader after {} ms", after.as_millis());
        }
        ScenarioEvent::Restarted { node } => println!("        restarted node {node}"),
        ScenarioEvent::CaughtUp { node } => println!("        node {node} caught up"),
    }
}

/// Prints the result of each safety check, and returns whether all of them passed.
fn print_checks(verdict: &Verdict) -> bool {
    let count = |kind: fn(&Violation) -> bool| verdict.violations.iter().filter(|found| kind(found)).count();
    let lost = count(|found| matches!(found, Violation::Lost(_)));
    let early = count(|found| matches!(found, Violation::Early { .. }));
    let repeated = count(|found| matches!(found, Violation::Duplicate { .. }));
    let other = verdict.violations.len() - lost - early - repeated;
    let all_confirmed = verdict.confirmed == verdict.sent;
    let rows = [
        ("Every publish was confirmed", format!("{} of {}", verdict.confirmed, verdict.sent), all_confirmed),
        ("No confirmed message was lost", format!("{lost} lost"), lost == 0),
        ("No message was delivered early", format!("{early} early"), early == 0),
        ("No unexpected redeliveries", format!("{repeated} found"), repeated == 0),
        ("No other violations", format!("{other} found"), other == 0),
    ];
    println!("Safety checks:");
    for (check, measured, passed) in &rows {
        println!("  {check:<34}{measured:>14}   {}", if *passed { "ok" } else { "FAILED" });
    }
    println!("  Expected redeliveries (unacknowledged when the leader was killed): {}", verdict.allowed_duplicates);
    for violation in verdict.violations.iter().take(20) {
        println!("  {violation:?}");
    }
    rows.iter().all(|(_, _, passed)| *passed)
}

/// Prints the cluster's timings. For comparison, also prints the host latency measured during the run.
fn print_times(verdict: &Verdict, host: &HostLatency) {
    let p99 = verdict.lateness.per_mille_us(990);
    let gap = verdict.longest_confirm_gap_us;
    println!();
    println!("Timing (depends on this machine and its load):");
    let rows = [
        ("Delivery lateness, p99 *", p99, LATENESS_P99_US_TARGET),
        ("Longest gap in publish confirms", gap, CONFIRM_GAP_US_TARGET),
    ];
    for (name, measured_us, target_us) in rows {
        let comparison = if measured_us <= target_us { "within" } else { "above" };
        println!("  {name:<34}{:>14}   {comparison} the expected {} ms", milliseconds(measured_us), target_us / 1000);
    }
    println!("  * Time from due to delivered, excluding messages due in the first second after the kill:");
    println!("    {}", verdict.lateness);
    println!();
    println!("This machine's latency during the run, for comparison:");
    println!("  4 KiB fsync      {}", host.fsync);
    println!("  Thread wake-up   {}", host.late_wake);
}
