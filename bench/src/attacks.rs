//! Measures how one malicious user affects the publish latency of others.
//!
//! Each attack runs against a new cluster while another user publishes through a follower at a constant rate. See
//! `docs/operations/security.md` for the threat model.

mod fixture;
mod bystander;
mod raw_client;
mod kinds;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum as _};
use tokio::runtime::{Builder, Handle};

use self::bystander::{Bystander, Waits};
use self::fixture::{Fixture, PASSWORD};
use self::kinds::Kind;

/// The warm-up period before the baseline latency is measured. Without a warm-up, the slow first login and the setup
/// writes would inflate the baseline and make any attack look harmless.
const WARM_UP: Duration = Duration::from_secs(2);
/// The period over which publish latency is measured before the attack.
const BASELINE_DURATION: Duration = Duration::from_secs(4);
const ATTACK_DURATION: Duration = Duration::from_secs(8);

/// Arguments for the `attacks` subcommand.
#[derive(Debug, Clone, Args)]
pub struct AttackArguments {
    /// Attacks to run [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Kind>,
    /// Additional `dwell` binary to compare against (tested first)
    #[arg(long)]
    before: Option<PathBuf>,
    /// Multiplier for the intensity of each attack
    #[arg(long, default_value_t = 1)]
    times: usize,
}

/// Runs the attacks, and prints a table row for each attack and build. Fails afterwards if any attack could not be
/// measured or stopped a node.
pub async fn run(arguments: &AttackArguments, dwell: &Path) -> anyhow::Result<()> {
    println!("| attack | build | confirm p99 before | p99 during | max | failed | new client served | memory |");
    println!("|---|---|---|---|---|---|---|---|");
    let kinds = if arguments.only.is_empty() { Kind::value_variants() } else { &arguments.only };
    let builds = arguments.before.iter().map(|before| ("before", before.as_path())).chain([("now", dwell)]);
    // Run the well-behaved publisher on its own runtime, so that the attacker's tasks do not add to its latency.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut failures = 0;
    for kind in kinds {
        for (label, binary) in builds.clone() {
            let line = attack(*kind, binary, arguments.times, runtime.handle()).await;
            failures += usize::from(line.is_err());
            let line = line.unwrap_or_else(|error| format!("failed: {error:#}"));
            println!("| {kind} x{} | {label} | {line} |", arguments.times);
        }
    }
    runtime.shutdown_background();
    anyhow::ensure!(failures == 0, "{failures} of the attacks failed; the table has the reasons");
    Ok(())
}

async fn attack(kind: Kind, binary: &Path, times: usize, runtime: &Handle) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    let fixture = Fixture::set(binary, directory.path(), kind == Kind::Handshakes).await?;
    let bystander = runtime
        .spawn(Bystander::connect(fixture.follower.clone(), fixture.transport.clone(), "ann", PASSWORD))
        .await??;
    let publish = |period| runtime.spawn(bystander.clone().publish(period));
    kind.prepare(&fixture).await.context("cannot prepare the attack")?;
    publish(WARM_UP).await?;
    let before = publish(BASELINE_DURATION).await?;
    let tasks = kind.begin(&fixture, times).await?;
    let meanwhile = publish(ATTACK_DURATION).await?;
    let received =
        tokio::time::timeout(Duration::from_secs(2), fixture.newcomer.receive("ann-jobs", 1, Duration::ZERO)).await;
    drop(tasks);
    let Waits { p99, longest, failed, reason, all } = meanwhile;
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let stopped = fixture.cluster.nodes().iter().filter(|node| !node.is_running()).count();
    anyhow::ensure!(stopped == 0, "the attack stopped {stopped} of the nodes");
    let memory = fixture.memory() >> 20;
    let receives = if matches!(received, Ok(Ok(_))) { "yes" } else { "no" };
    Ok(format!(
        "{:.1?} | {p99:.1?} | {longest:.1?} | {failed} of {all}{reason} | {receives} | {memory} MiB",
        before.p99
    ))
}
