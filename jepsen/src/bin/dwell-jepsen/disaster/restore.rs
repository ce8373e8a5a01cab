//! Restores new clusters from an archive, and checks their namespaces.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_client::Client;
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_s3::{S3Server, environment, url};
use tokio::task::block_in_place;

use super::tenant::Tenant;

/// The greatest age of the recovery point while a majority and the bucket are reachable.
pub const AGE_MAX: Duration = Duration::from_secs(10);
/// How far cluster time may trail the harness's clock.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);
pub const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// An archive to restore from.
pub struct Restore<'a> {
    pub binary: &'a Path,
    /// The directory in which each restored cluster gets a subdirectory.
    pub directory: &'a Path,
    pub s3: &'a S3Server,
    /// The archive's path in the bucket.
    pub archive: &'a str,
}

impl Restore<'_> {
    /// Restores the latest moment of a cluster that was lost at the time `lost`. Returns the age of the recovery point.
    pub async fn check_latest(&self, tenants: &[Arc<Tenant>], lost: SystemTime) -> anyhow::Result<Duration> {
        let recovery_point = self.check(tenants, None).await?;
        let age = lost.duration_since(recovery_point).unwrap_or_default();
        ensure!(age <= AGE_MAX, "the recovery point was {age:.1?} old; the limit is {AGE_MAX:?}");
        Ok(age)
    }

    /// Restores the cluster as it was at `time`.
    pub async fn check_time(&self, tenants: &[Arc<Tenant>], time: SystemTime) -> anyhow::Result<()> {
        let recovery_point = self.check(tenants, Some(time)).await?;
        ensure!(recovery_point + CLOCK_TOLERANCE >= time, "the restore stopped before the requested time");
        Ok(())
    }

    async fn check(&self, tenants: &[Arc<Tenant>], time: Option<SystemTime>) -> anyhow::Result<SystemTime> {
        let moment = if time.is_some() { "time" } else { "latest" };
        let directory = self.directory.join(format!("restored-{}-to-{moment}", self.archive));
        println!("restoring into {}", directory.display());
        let cluster = LocalCluster::prepare(LocalClusterOptions::new(self.binary, 3, directory))?;
        for node in cluster.nodes() {
            let mut command = node.restore_command(&url(self.archive));
            command.envs(environment(self.s3.address()));
            command.args(time.map(|time| format!("--time={}", humantime::format_rfc3339_millis(time))));
            let output = block_in_place(|| command.output())?;
            ensure!(output.status.success(), "the restore failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        cluster.start_all()?;
        cluster.wait_ready(READY_TIMEOUT).await?;
        let horizon = time.map_or_else(SystemTime::now, |time| time + CLOCK_TOLERANCE);
        check_tenants(&Client::connect(cluster.client_addresses())?, tenants, horizon).await
    }
}

/// Checks and resumes each namespace of a paused cluster. Returns the oldest recovery point.
pub async fn check_tenants(
    client: &Client,
    tenants: &[Arc<Tenant>],
    horizon: SystemTime,
) -> anyhow::Result<SystemTime> {
    let mut oldest = horizon;
    for tenant in tenants {
        let checked = tenant.check_restored(client, horizon).await;
        oldest = oldest.min(checked.with_context(|| format!("namespace `{}`", tenant.name()))?);
    }
    Ok(oldest)
}
