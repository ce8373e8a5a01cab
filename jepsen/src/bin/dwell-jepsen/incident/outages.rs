//! Outages of the bucket: a long one on small disks, and repeated ones beside failovers.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_client::{PublishMessage, QueueSettings};
use dwell_local_cluster::LocalCluster;
use futures::future::try_join_all;
use rand::{Rng as _, RngExt as _};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::site::{ARCHIVE, Plan, Site};
use crate::disaster::restore::{AGE_MAX, READY_TIMEOUT};

const DISK_BYTES: u64 = 384 << 20;
const WATERMARK_BYTES: u64 = 48 << 20;
const BALLAST_QUEUE: &str = "ballast";
const BALLAST_BYTES: usize = 200 << 10;
const BALLAST_BATCH: u32 = 8;
/// The interval between batches of ballast, which amounts to 8 MB a second.
const BALLAST_INTERVAL: Duration = Duration::from_millis(200);
const FAILOVERS: usize = 5;
/// The number of failovers after which the bucket is reachable for a moment.
const FAILOVERS_PER_OUTAGE: usize = 3;
const DOWNTIME_MAX: Duration = Duration::from_secs(4);

/// Passes more through the cluster than its disks hold while the bucket is unreachable. No publish may be refused.
pub async fn long_outage(plan: Plan<'_>) -> anyhow::Result<()> {
    let watermark = WATERMARK_BYTES.to_string();
    let mut site = Site::start(plan, Some(DISK_BYTES), &[("DWELL_DISK_FREE_WATERMARK_BYTES", &watermark)]).await?;
    let client = site.client()?.with_namespace("busy");
    client.declare_queue(BALLAST_QUEUE, QueueSettings::default()).await?;
    let mut body = vec![0; BALLAST_BYTES];
    site.random.fill_bytes(&mut body);
    let message = PublishMessage::new(BALLAST_QUEUE, body);

    println!("the bucket is unreachable");
    site.proxy.set_reachable(false);
    let mut pace = interval(BALLAST_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for _ in 0..DISK_BYTES / BALLAST_BYTES as u64 / u64::from(BALLAST_BATCH) {
        pace.tick().await;
        client.publish(vec![message.clone(); BALLAST_BATCH as usize]).await.context("a publish failed")?;
        let deliveries = client.receive(BALLAST_QUEUE, BALLAST_BATCH, AGE_MAX).await?;
        try_join_all(deliveries.into_iter().map(async |delivery| delivery.ack().await)).await?;
    }
    for node in site.cluster.nodes() {
        node.check_alive()?;
    }
    let refused = site.cluster.metric_max("dwell_publishes_refused_total{watermark=\"disk\"}").await?;
    ensure!(refused == 0.0, "{refused} publishes were refused at the disk watermark");

    site.proxy.set_reachable(true);
    let gaps = site.wait_archived(ARCHIVE).await?;
    ensure!(gaps > 0, "the archive has no gap, so the disks were never short");
    site.run_up_to(AGE_MAX / 2).await;
    let lost = site.kill_all().await?;
    site.verified(ARCHIVE)?.check_latest(&site.tenants, lost).await.map(drop)
}

/// Interrupts leaders while the bucket is mostly unreachable and snapshots are frequent. There may be no gap.
pub async fn failovers(plan: Plan<'_>) -> anyhow::Result<()> {
    let settings = [("DWELL_SNAPSHOT_LOG_ENTRIES", "50"), ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "5")];
    let mut site = Site::start(plan, None, &settings).await?;
    let mut times = Vec::new();
    for failover in 1..=FAILOVERS {
        site.proxy.set_reachable(false);
        site.run_up_to(DOWNTIME_MAX).await;
        times.push(SystemTime::now());
        let downtime = DOWNTIME_MAX.mul_f64(site.random.random_range(0.5..1.0));
        interrupt_leader(&site.cluster, site.random.random_range(0..3), downtime).await?;
        if failover % FAILOVERS_PER_OUTAGE == 0 {
            site.proxy.set_reachable(true);
            site.run_up_to(DOWNTIME_MAX).await;
        }
    }
    site.proxy.set_reachable(true);
    let gaps = site.wait_archived(ARCHIVE).await?;
    ensure!(gaps == 0, "the archive has {gaps} gaps");

    let during_outage = times[site.random.random_range(0..times.len())];
    let lost = site.kill_all().await?;
    let restore = site.verified(ARCHIVE)?;
    restore.check_latest(&site.tenants, lost).await?;
    restore.check_time(&site.tenants, during_outage).await
}

/// Kills, stops or freezes the leader of `default`, depending on `kind`, and waits until it has caught up again.
async fn interrupt_leader(cluster: &LocalCluster, kind: u8, downtime: Duration) -> anyhow::Result<()> {
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await?)?;
    println!("interrupting the leader, n{}, for {downtime:.1?}", leader.id());
    match kind {
        0 => leader.kill().await?,
        1 => leader.stop().await?,
        _ => leader.pause()?,
    }
    sleep(downtime).await;
    if leader.is_paused() {
        leader.resume()?;
    } else {
        leader.start()?;
    }
    Ok(cluster.wait_ready(READY_TIMEOUT).await?)
}
