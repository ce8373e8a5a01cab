//! Three nodes under load, which archive to a bucket through a proxy.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_client::Client;
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_s3::{Proxy, S3Server, environment, url};
use dwell_test_support::environment::TIMEOUT;
use dwell_test_support::small_disk::SmallDisk;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

use crate::disaster::restore::{READY_TIMEOUT, Restore};
use crate::disaster::tenant::Tenant;

pub const ARCHIVE: &str = "archive";
const NODES: usize = 3;
/// The namespaces under load. There is also an idle one.
const BUSY: [&str; 2] = ["default", "busy"];
/// The interval between the requests to each busy namespace.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The inputs of one run.
#[derive(Clone, Copy)]
pub struct Plan<'a> {
    pub binary: &'a Path,
    pub directory: &'a Path,
    pub seed: u64,
}

/// A running cluster and its bucket. The fields must be dropped in declaration order.
pub struct Site<'a> {
    load: JoinSet<()>,
    pub tenants: Vec<Arc<Tenant>>,
    pub cluster: LocalCluster,
    _disks: Vec<SmallDisk>,
    pub proxy: Proxy,
    s3: S3Server,
    pub random: StdRng,
    plan: Plan<'a>,
}

impl<'a> Site<'a> {
    /// Starts the cluster and its load, and waits until it is archived. With `disk_bytes`, each node has its own disk.
    pub async fn start(plan: Plan<'a>, disk_bytes: Option<u64>, settings: &[(&str, &str)]) -> anyhow::Result<Site<'a>> {
        let s3 = S3Server::start().await?;
        let proxy = Proxy::start(s3.address()).await?;
        let mut options = LocalClusterOptions::new(plan.binary, NODES, plan.directory.join("cluster"))
            .with_environment("DWELL_ARCHIVE_URL", url(ARCHIVE))
            .with_environment("DWELL_ARCHIVE_ALLOW_UNENCRYPTED", "true");
        options.ready_timeout = READY_TIMEOUT;
        options
            .environment
            .extend(environment(proxy.address()).into_iter().map(|(name, value)| (name.into(), value.into())));
        options.environment.extend(TIMEOUT.iter().chain(settings).map(|(name, value)| (name.into(), value.into())));
        let mut disks = Vec::new();
        if let Some(disk_bytes) = disk_bytes {
            for id in 1..=NODES {
                disks.push(SmallDisk::mount(&options.directory.join(format!("node-{id}/data")), disk_bytes)?);
            }
        }
        let cluster = LocalCluster::start(options).await?;
        let random = StdRng::seed_from_u64(plan.seed);
        let mut site =
            Site { load: JoinSet::new(), tenants: Vec::new(), cluster, _disks: disks, proxy, s3, random, plan };
        let client = site.client()?;
        for name in BUSY.into_iter().chain(["idle"]) {
            site.tenants.push(Tenant::create(&client, name).await?);
        }
        site.start_load();
        site.wait_archived(ARCHIVE).await?;
        Ok(site)
    }

    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(self.cluster.client_addresses())?)
    }

    pub fn binary(&self) -> &Path {
        self.plan.binary
    }

    /// Returns a path in the run's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.plan.directory.join(name)
    }

    pub fn start_load(&mut self) {
        for tenant in self.tenants.iter().filter(|tenant| BUSY.contains(&tenant.name())) {
            self.load.spawn(tenant.clone().work(REQUEST_INTERVAL));
        }
    }

    /// Kills all nodes and stops the load. Returns the time of the kill.
    pub async fn kill_all(&mut self) -> anyhow::Result<SystemTime> {
        let time = SystemTime::now();
        self.cluster.kill_all().await?;
        self.load.shutdown().await;
        Ok(time)
    }

    /// Lets the cluster run for a random time up to `duration`.
    pub async fn run_up_to(&mut self, duration: Duration) {
        sleep(duration.mul_f64(self.random.random_range(0.0..1.0))).await;
    }

    /// Waits until every namespace can be restored to the present. Returns the number of gaps.
    pub async fn wait_archived(&self, archive: &str) -> anyhow::Result<usize> {
        let now = SystemTime::now();
        let mut gaps = 0;
        until("the archive reaches the present", async || {
            let output = self.dwell(Command::new(self.binary()).args(["backup", "list", &url(archive)]))?;
            let Ok(listed) = serde_json::from_slice::<Value>(&output.stdout) else { return Ok(false) };
            let periods = listed["archive"].as_array().context("the list has no archive")?;
            gaps = periods.iter().filter(|period| period["state"] == "gap").count();
            let end = |period: &Value| humantime::parse_rfc3339(period["to"].as_str()?).ok();
            let reaches = |name| periods.iter().any(|period| period["namespace"] == name && end(period) > Some(now));
            Ok(self.tenants.iter().all(|tenant| reaches(tenant.name())))
        })
        .await?;
        Ok(gaps)
    }

    /// Verifies an archive, and returns it for a restore.
    pub fn verified<'b>(&'b self, archive: &'b str) -> anyhow::Result<Restore<'b>> {
        let output = self.dwell(Command::new(self.binary()).args(["backup", "verify", &url(archive)]))?;
        ensure!(output.status.success(), "verification failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Restore { binary: self.plan.binary, directory: self.plan.directory, s3: &self.s3, archive })
    }

    /// Runs a `dwell` command with JSON output and direct access to the bucket.
    pub fn dwell(&self, command: &mut Command) -> anyhow::Result<Output> {
        command.args(["--output", "json"]).envs(environment(self.s3.address()));
        Ok(block_in_place(|| command.output())?)
    }
}

/// Polls until `condition` holds.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    while !condition().await? {
        ensure!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
