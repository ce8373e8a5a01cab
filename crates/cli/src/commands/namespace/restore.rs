//! Restores one namespace from a backup or an archive into a running cluster.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use dwell_admin::MoveTimeout;
use dwell_backup::{Error, GroupPlan, RestoreProgress};
use dwell_client::{Client, Namespace, NamespaceSettings, RestorePart, RestorePoint};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};

use crate::arguments::GlobalArguments;
use crate::commands::backup::restore::{PointArguments, open, progress};
use crate::output;

/// The interval between checks of the replica placement.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct Source {
    /// Repository: a directory, or an s3://, gs:// or az:// URL
    #[arg(long, value_name = "URL")]
    from: String,
    /// Namespace to read from the repository [default: NAME]
    #[arg(long, value_name = "NAMESPACE")]
    source: Option<String>,
    #[command(flatten)]
    point: PointArguments,
    /// File containing the repository's encryption key
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl Source {
    /// Restores a namespace and waits until all of its replicas are in the allowed zones.
    pub async fn restore(
        &self,
        client: &Client,
        name: &str,
        settings: NamespaceSettings,
        global: &GlobalArguments,
    ) -> anyhow::Result<Namespace> {
        let format = global.output;
        let source = self.source.as_deref().unwrap_or(name);
        let repository = open(&self.from, self.key_file.as_deref()).await.context("nothing was restored")?;
        let plans = match repository.plan_namespace(&self.point.target(global)?, source).await {
            Err(error @ Error::NoNamespace { .. }) => bail!("{error}; select a namespace with --source"),
            plans => plans.context("nothing was restored")?,
        };
        upload(client, name, settings, &plans, &progress(format)).await?;
        if !is_placed(client, name).await? {
            output::notice(
                format,
                "restored to one node; replication to the others continues even if you interrupt this command",
            );
        }
        let mut timeout = MoveTimeout::new(global.timeout);
        while !is_placed(client, name).await? {
            timeout.check(&client.placement().await?)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(client.describe_namespace(name).await?)
    }
}

/// Returns `true` once all replicas exist and are in the allowed zones. A restored namespace starts out on the cluster
/// leader, which may be outside those zones.
async fn is_placed(client: &Client, name: &str) -> anyhow::Result<bool> {
    let nodes = client.placement().await?.nodes;
    let is_group_placed = |Namespace { node_ids, replicas, zones, r#move, .. }: &Namespace| {
        let mut own = nodes.iter().filter(|node| node_ids.contains(&node.node_id));
        let is_in_zones = zones.is_empty() || own.all(|node| zones.contains(&node.zone));
        is_in_zones && node_ids.len() == *replicas as usize && r#move.is_none()
    };
    Ok(client.groups_of(name).await?.iter().all(is_group_placed))
}

/// Sends the base and the log of the namespace, or of each partition, to the cluster, which replays them.
async fn upload(
    client: &Client,
    name: &str,
    mut settings: NamespaceSettings,
    plans: &[GroupPlan],
    progress: &RestoreProgress,
) -> anyhow::Result<Namespace> {
    if plans.len() > 1 {
        settings.partitions = plans.len() as u32;
    }
    let point = plans.first().map(point_of).unwrap_or_default();
    let failure = Arc::new(OnceLock::new());
    let restored = client.restore_namespace(name, settings, point, || parts(plans, progress, failure.clone())).await;
    match (restored, failure.get()) {
        (Err(_), Some(error)) => bail!("nothing was restored: {error}"),
        (restored, _) => Ok(restored?),
    }
}

fn point_of(plan: &GroupPlan) -> RestorePoint {
    RestorePoint {
        base_index: plan.base.position.index,
        recovery_point_ms: plan.recovery_point_ms,
        until_ms: plan.until_ms,
    }
}

/// Streams the plans' data. If a read fails, the stream stores the error in `failure` and omits the end marker, which
/// causes the cluster to reject the upload.
fn parts(
    plans: &[GroupPlan],
    progress: &RestoreProgress,
    failure: Arc<OnceLock<String>>,
) -> BoxStream<'static, RestorePart> {
    let batches_of = |(index, plan): (usize, &GroupPlan)| {
        let begin = stream::iter((index > 0).then(|| Ok(vec![RestorePart::NextPartition(point_of(plan))])));
        let chunks = progress.chunks(plan).map_ok(|chunk| vec![RestorePart::Chunk(chunk)]);
        let entries =
            progress.entries(plan).map_ok(|entries| entries.into_iter().map(RestorePart::Entry).collect::<Vec<_>>());
        begin.chain(chunks).chain(entries)
    };
    let groups: Vec<_> = plans.iter().enumerate().map(batches_of).collect();
    let batches = stream::iter(groups).flatten().chain(stream::iter([Ok(vec![RestorePart::End])]));
    let intact = batches.scan(failure, |failure, batch| {
        future::ready(batch.map_err(|error| failure.set(format!("{:#}", anyhow::Error::from(error)))).ok())
    });
    intact.flat_map(stream::iter).boxed()
}
