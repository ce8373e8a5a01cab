//! A node, a PostgreSQL server with an outbox, and the relay between them.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::ensure;
use dwell_client::{Client, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_postgres::Postgres;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// The time after which a relay counts as stuck.
const RELAY_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The servers of one measurement, which stop on drop.
pub struct Fixture {
    pub postgres: Postgres,
    pub client: Client,
    cluster: LocalCluster,
    dwell: PathBuf,
    pub directory: TempDir,
}

impl Fixture {
    /// Starts both servers, and creates the outbox and the queue `q`.
    pub async fn start(dwell: &Path) -> anyhow::Result<Fixture> {
        let directory = tempfile::tempdir()?;
        let cluster = LocalCluster::start(LocalClusterOptions::new(dwell, 1, directory.path())).await?;
        let client = Client::connect(cluster.client_addresses())?;
        client.declare_queue("q", QueueSettings::default()).await?;
        let fixture = Fixture { postgres: Postgres::start()?, client, cluster, dwell: dwell.into(), directory };
        fixture.run(&["init", "--apply"]).await?;
        Ok(fixture)
    }

    /// Runs `dwell outbox` until it exits.
    pub async fn run(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let output = self.command(arguments).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Starts a relay, which is killed on drop, and waits until it has relayed a first row to `q`.
    pub async fn start_relay(&self) -> anyhow::Result<Child> {
        let mut command = self.command(&["--metrics-listen", "127.0.0.1:0"]);
        let relay = command.env("RUST_LOG", "warn").stdout(Stdio::null()).spawn()?;
        self.postgres.session()?.run("INSERT INTO dwell.outbox (queue, delay) VALUES ('q', '1 day')")?;
        self.until_scheduled(1).await?;
        Ok(relay)
    }

    /// Returns the number of scheduled messages in `q`.
    pub async fn scheduled(&self) -> anyhow::Result<u64> {
        Ok(self.client.queue_counts("q").await?.scheduled)
    }

    /// Waits until `q` has `count` scheduled messages.
    pub async fn until_scheduled(&self, count: u64) -> anyhow::Result<()> {
        until(async || Ok(self.scheduled().await? == count)).await
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.dwell);
        command.arg("outbox").args(arguments).args(["--database-url", &self.postgres.url()]);
        command.env("DWELL_SERVER", self.cluster.client_addresses().join(",")).kill_on_drop(true);
        command
    }
}

/// Waits until `has_arrived` says that Dwell has the expected rows.
pub async fn until(has_arrived: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RELAY_TIMEOUT;
    while !has_arrived().await? {
        ensure!(Instant::now() < deadline, "Dwell did not have the expected rows within {RELAY_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
