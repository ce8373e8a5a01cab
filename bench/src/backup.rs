//! Backup benchmarks against a local S3 server: the cost of the archive, the speed of replay, and incremental backups.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;
use dwell_client::{Client, QueueSettings};
use dwell_load::{LoadReport, Produce, Until};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_s3::{Proxy, S3Server, environment, url};

use crate::namespaces::fixture::{Fixture, Leaders, QUEUE, make, until};
use crate::namespaces::table::{Measurements, compare};
use crate::workloads::{BODY, WINDOW, parse_count};

/// The directory of the `default` namespace's bases, within a repository.
const BASES: &str = "archive/groups/1/bases";
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments for the `backup` subcommand.
#[derive(Debug, Clone, Args)]
pub struct BackupArguments {
    /// Number of rounds with and without the archive
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each load, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Number of messages to back up twice
    #[arg(long, value_parser = parse_count, default_value = "1m")]
    pending: u64,
    /// Size of each message body, in bytes
    #[arg(long, default_value_t = BODY)]
    body_bytes: usize,
}

/// Runs the benchmarks and prints their results.
pub async fn run(arguments: &BackupArguments, dwell: &Path) -> anyhow::Result<()> {
    let bench = Bench { arguments, dwell, s3: S3Server::start().await? };
    let cases = [("no archive", false), ("archive", true)];
    let measure = async |is_archived| bench.throughput(is_archived).await;
    println!("{}", compare("throughput (target: at least 0.9)", &cases, arguments.rounds, measure).await?);
    println!("{}", bench.replay().await.context("replay")?);
    println!("{}", bench.second_backup().await.context("second backup")?);
    Ok(())
}

struct Bench<'a> {
    arguments: &'a BackupArguments,
    dwell: &'a Path,
    s3: S3Server,
}

impl Bench<'_> {
    async fn throughput(&self, is_archived: bool) -> anyhow::Result<Measurements> {
        let archive = is_archived.then(|| url(&format!("throughput-{}", rand::random::<u64>())));
        let fixture = self.start(archive).await?;
        let report = self.load(&fixture, Until::Seconds(self.arguments.seconds.into()), true).await?;
        // An archive that falls behind would look cheap, so its lag is reported and its remaining work is counted.
        let lag = if is_archived { lag_seconds(&fixture).await? } else { 0.0 };
        if is_archived {
            wait_archived(&fixture).await?;
        }
        let cpu_seconds: f64 = fixture.usage()?.iter().map(|node| node.cpu_seconds).sum();
        Ok(vec![
            ("messages/s", report.receive_rate),
            ("server CPU per message, µs", cpu_seconds * 1e6 / report.received as f64),
            ("final archive lag, s", lag),
        ])
    }

    /// Compares the duration of a load with that of restoring one node from its log.
    async fn replay(&self) -> anyhow::Result<String> {
        let fixture = self.start(Some(url("replay"))).await?;
        let report = self.load(&fixture, Until::Seconds(self.arguments.seconds.into()), true).await?;
        fixture.client.declare_queue("last", QueueSettings::default()).await?;
        wait_archived(&fixture).await?;
        drop(fixture);
        // A later base would spare the restore a part of the log.
        for base in self.s3.list(&format!("replay/{BASES}")).await?.iter().skip(1) {
            self.s3.delete(base).await?;
        }

        let directory = tempfile::tempdir()?;
        let restored = LocalCluster::prepare(LocalClusterOptions::new(self.dwell, 1, directory.path()))?;
        let seconds = time(restored.node(1)?.restore_command(&url("replay")).envs(environment(self.s3.address())))?;
        restored.start_all()?;
        restored.wait_ready(READY_TIMEOUT).await?;
        Client::connect(restored.client_addresses())?
            .describe_queue("last")
            .await
            .context("the restore is incomplete")?;
        let LoadReport { received, total_seconds, .. } = report;
        Ok(format!(
            "replay: {received} messages written in {total_seconds:.1} s and restored in {seconds:.1} s: \
             {:.1} times as fast (target: at least 3)",
            total_seconds / seconds
        ))
    }

    /// Backs up the same messages from two different replicas, and counts the bytes on the network.
    async fn second_backup(&self) -> anyhow::Result<String> {
        let fixture = self.start(None).await?;
        let messages = self.load(&fixture, Until::Messages(self.arguments.pending), false).await?.confirmed;
        let back_up = async |node: &str| {
            let proxy = Proxy::start(self.s3.address()).await?;
            let mut command = Command::new(self.dwell);
            command.args(["backup", "create", "--allow-unencrypted", "--to", &url("backups"), "--node", node]);
            command.args(["--server", &fixture.cluster.client_addresses().join(",")]);
            let seconds = time(command.envs(environment(proxy.address())))?;
            anyhow::Ok((proxy.uploaded_bytes(), seconds))
        };
        let (first, first_seconds) = back_up("1").await?;
        let (second, second_seconds) = back_up("2").await?;
        Ok(format!(
            "backups of {messages} messages: {first} bytes in {first_seconds:.1} s, then {second} bytes in \
             {second_seconds:.1} s: {:.3}% (target: at most 2%)",
            100.0 * second as f64 / first as f64
        ))
    }

    async fn start(&self, archive: Option<String>) -> anyhow::Result<Fixture> {
        let mut environment = environment(self.s3.address());
        environment.extend(archive.clone().map(|url| ("DWELL_ARCHIVE_URL", url)));
        environment.push(("DWELL_ARCHIVE_ALLOW_UNENCRYPTED", "true".to_owned()));
        let fixture = Fixture::start_with(self.dwell, 3, Leaders::Chosen, &environment).await?;
        fixture.client.declare_queue(QUEUE, QueueSettings::default()).await?;
        if archive.is_some() {
            wait_archived(&fixture).await?;
        }
        Ok(fixture)
    }

    async fn load(&self, fixture: &Fixture, until: Until, is_consumed: bool) -> anyhow::Result<LoadReport> {
        let (producers, in_flight) = WINDOW;
        let body_bytes = self.arguments.body_bytes;
        let produce = Produce { producers, in_flight, body_bytes, until, rate: None, due: None };
        make(fixture.load(&fixture.client, QUEUE, produce, is_consumed).await?).await
    }
}

async fn lag_seconds(fixture: &Fixture) -> anyhow::Result<f64> {
    Ok(fixture.cluster.metric_max("dwell_archive_lag_seconds").await?)
}

/// Waits until everything that has been confirmed is in the archive. Fails if the archive has a gap.
pub async fn wait_archived(fixture: &Fixture) -> anyhow::Result<()> {
    let start = Instant::now();
    until("the archive catches up", async || Ok(start.elapsed().as_secs_f64() > lag_seconds(fixture).await? + 1.0))
        .await?;
    ensure!(fixture.total("dwell_archive_gaps_total").await? == 0.0, "the archive has a gap");
    Ok(())
}

/// Runs a command and returns its duration in seconds.
pub fn time(command: &mut Command) -> anyhow::Result<f64> {
    let start = Instant::now();
    let output = tokio::task::block_in_place(|| command.output())?;
    ensure!(output.status.success(), "dwell failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(start.elapsed().as_secs_f64())
}
