//! A return of all nodes to a snapshot of their machines.

use std::time::Duration;

use anyhow::ensure;
use dwell_local_cluster::LocalCluster;
use dwell_test_s3::url;
use dwell_test_support::stores::copy_directory;
use rand::RngExt as _;
use tokio::time::sleep;

use super::site::{ARCHIVE, Plan, Site, until};
use crate::disaster::restore::READY_TIMEOUT;

const SECOND_ARCHIVE: &str = "second";
const PHASE_MAX: Duration = Duration::from_secs(3);

/// Rolls the cluster back. Its archive must keep the abandoned history, and a second archive must get the new one.
pub async fn run(plan: Plan<'_>) -> anyhow::Result<()> {
    let mut site = Site::start(plan, None, &[]).await?;
    let machines = site.path("cluster");
    let snapshot = site.path("snapshot");
    site.kill_all().await?;
    copy_directory(&machines, &snapshot);
    let client = site.client()?;
    let rolled_back: Vec<_> = site.tenants.iter().map(|tenant| tenant.snapshot(&client)).collect();

    start(&site.cluster, ARCHIVE).await?;
    site.start_load();
    site.run_up_to(PHASE_MAX).await;
    site.wait_archived(ARCHIVE).await?;
    let abandoned_at = site.kill_all().await?;
    let abandoned = std::mem::replace(&mut site.tenants, rolled_back);
    for (tenant, abandoned) in site.tenants.iter().zip(&abandoned) {
        tenant.replace(abandoned);
    }

    // In half of the runs, the new history overtakes the archive before the cluster can compare the two.
    let is_reachable = site.random.random();
    println!("rolling back; the bucket is {}", if is_reachable { "reachable" } else { "unreachable" });
    site.proxy.set_reachable(is_reachable);
    std::fs::remove_dir_all(&machines)?;
    copy_directory(&snapshot, &machines);
    start(&site.cluster, ARCHIVE).await?;
    site.start_load();
    sleep(4 * PHASE_MAX).await;
    site.proxy.set_reachable(true);
    wait_forked(&site.cluster).await?;
    site.cluster.kill_all().await?;
    start(&site.cluster, ARCHIVE).await?;
    wait_forked(&site.cluster).await?;

    site.cluster.stop_all().await?;
    start(&site.cluster, SECOND_ARCHIVE).await?;
    site.wait_archived(SECOND_ARCHIVE).await?;
    for status in site.cluster.statuses().await {
        let error = status.archive.unwrap_or_default().error;
        ensure!(error.is_empty(), "node {} still reports: {error}", status.node_id);
    }
    let lost = site.kill_all().await?;
    site.verified(ARCHIVE)?.check_latest(&abandoned, abandoned_at).await?;
    site.verified(SECOND_ARCHIVE)?.check_latest(&site.tenants, lost).await.map(drop)
}

async fn start(cluster: &LocalCluster, archive: &str) -> anyhow::Result<()> {
    for node in cluster.nodes() {
        node.start_with(&[("DWELL_ARCHIVE_URL", &url(archive))])?;
    }
    Ok(cluster.wait_ready(READY_TIMEOUT).await?)
}

async fn wait_forked(cluster: &LocalCluster) -> anyhow::Result<()> {
    until("every node reports the fork", async || {
        let archives = cluster.statuses().await.into_iter().filter_map(|status| status.archive);
        Ok(archives.filter(|archive| archive.error.contains("has forked")).count() == cluster.nodes().len())
    })
    .await
}
