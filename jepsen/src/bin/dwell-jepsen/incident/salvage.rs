//! The loss of a majority, whose survivor is behind the archive.

use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_client::Client;
use dwell_test_s3::url;
use rand::RngExt as _;
use serde_json::Value;

use super::site::{ARCHIVE, Plan, Site};
use crate::disaster::restore::{READY_TIMEOUT, check_tenants};

const PHASE_MAX: Duration = Duration::from_secs(3);

/// Loses the majority. The dry run must recommend the archive, and both ways to recover must report a true recovery
/// point and deliver nothing until they are resumed.
pub async fn run(plan: Plan<'_>) -> anyhow::Result<()> {
    let mut site = Site::start(plan, None, &[]).await?;
    site.run_up_to(PHASE_MAX).await;
    let survivor_id = site.random.random_range(1..=3);
    site.cluster.node(survivor_id)?.kill().await?;
    site.run_up_to(PHASE_MAX).await;
    site.wait_archived(ARCHIVE).await?;
    let lost = site.kill_all().await?;

    println!("salvaging n{survivor_id}");
    let survivor = site.cluster.node(survivor_id)?;
    let salvage = |more: &[&str]| {
        let mut command = Command::new(site.binary());
        command.args(["cluster", "salvage", "--node-id", &survivor_id.to_string(), "--data-dir"]);
        command.arg(survivor.data_directory()).args(more);
        command.env("DWELL_ARCHIVE_URL", url(ARCHIVE)).env("DWELL_CLUSTER_ID_FILE", survivor.cluster_id_file());
        command.env("DWELL_ARCHIVE_ALLOW_UNENCRYPTED", "true");
        site.dwell(&mut command)
    };
    let dry_run = salvage(&[])?;
    let report: Value = serde_json::from_slice(&dry_run.stdout).with_context(|| format!("no report: {dry_run:?}"))?;
    ensure!(report["recommendation"] == "archive", "the dry run does not recommend the archive: {report}");
    let salvaged = salvage(&["--accept-loss"])?;
    ensure!(salvaged.status.success(), "the salvage failed: {}", String::from_utf8_lossy(&salvaged.stderr));

    survivor.start_with(&[("DWELL_ARCHIVE_URL", &url("second"))])?;
    site.cluster.wait_ready(READY_TIMEOUT).await?;
    check_tenants(&Client::connect([survivor.client_address()])?, &site.tenants, SystemTime::now()).await?;
    survivor.kill().await?;
    site.verified(ARCHIVE)?.check_latest(&site.tenants, lost).await.map(drop)
}
