//! The archiver's node-wide tasks: claiming the archive, exchanging progress through it, and retention.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Claim, Error, Repository, Transferred};
use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_machine::{Command, Identify};

use super::context::Context;
use super::error::ArchiveError;
use super::progress::Task;
use crate::namespaces::cluster_view::ClusterView;

/// The interval at which a starting node checks whether its cluster has an identity.
const IDENTITY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of status updates per upload interval. A recovery point is visible only after the next update.
const ROUNDS_PER_INTERVAL: u32 = 2;
/// The number of rounds between reads of the other nodes' statuses while no replica waits for them.
const ROUNDS_PER_IDLE_READ: u64 = 20;
/// The delay before retention is first applied. It is short, so that frequent restarts do not prevent it.
const EXPIRY_DELAY: Duration = Duration::from_secs(60);
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Claims the archive and keeps this node's status in it up to date, until the node stops.
pub async fn run(context: Arc<Context>, cluster_view: ClusterView) {
    let Some(claim) = identify(cluster_view.system()).await else { return };
    let mut written = 0;
    let mut archive_id = None;
    for round in 0..u64::MAX {
        if round.is_multiple_of(ROUNDS_PER_IDLE_READ) {
            context.progress.request_read();
        }
        let claimed = context.claimed.borrow().clone();
        let outcome = match claimed {
            Some(archive) => exchange(&context, &archive, &cluster_view, &mut written).await,
            None => connect(&context, cluster_view.system(), claim, &mut archive_id).await,
        };
        // Any error other than an inaccessible store can mean that the archive has been replaced.
        if !matches!(outcome, Ok(()) | Err(ArchiveError::Repository(Error::Store { .. } | Error::AccessDenied { .. })))
        {
            context.release();
        }
        // A round without requests must not clear the error.
        if outcome.is_err() {
            context.progress.request_read();
        }
        context.progress.report(Task::Session, outcome.err());
        tokio::time::sleep(context.interval / ROUNDS_PER_INTERVAL).await;
    }
}

/// Waits until the cluster has an ID and an incarnation. Returns `None` if the node stops first.
async fn identify(system: &Group) -> Option<Claim> {
    loop {
        let read = system.read(Consistency::Stale, |machine| (machine.cluster_id(), machine.incarnation())).await;
        let leads = system.leadership.borrow().is_local;
        match read.ok()? {
            (Some(cluster_id), Some(token)) => return Some(Claim { cluster_id, token }),
            (Some(_), None) if leads => {
                let command = Command::Identify(Identify { incarnation: rand::random(), ..Identify::default() });
                if let Err(error) = system.proposer.propose(command).await {
                    tracing::debug!(%error, "failed to commit the cluster's incarnation");
                }
            }
            _ => {}
        }
        tokio::time::sleep(IDENTITY_INTERVAL).await;
    }
}

/// Claims the archive, and reports a gap if it is not the one that this node last wrote to, which had `archive_id`.
async fn connect(
    context: &Context,
    system: &Group,
    claim: Claim,
    archive_id: &mut Option<u64>,
) -> Result<(), ArchiveError> {
    let uploaded = context.progress.uploaded_bytes.clone();
    let repository = Repository::open_or_create(&context.location, context.key.as_ref()).await?;
    let repository = repository.with_progress(move |object: Transferred| uploaded.inc_by(object.sent_bytes));
    let archive = repository.claim(claim).await?;
    check_fork(context, system, &archive).await?;
    let statuses = archive.statuses().await?;
    if archive_id.replace(archive.id()).is_some_and(|before| before != archive.id()) {
        context.progress.gaps.inc();
        tracing::warn!(location = %context.location, "the archive was deleted, and continues from new bases");
    }
    context.progress.retain(|_| false);
    context.progress.merge(statuses.into_values(), None);
    context.claimed.send_replace(Some(Arc::new(archive)));
    tracing::info!(location = %context.location, "writing to the archive");
    Ok(())
}

/// Fails if this node or another one has found another history in the archive.
async fn check_fork(context: &Context, system: &Group, archive: &Archive) -> Result<(), ArchiveError> {
    let recorded = system.read(Consistency::Stale, |machine| machine.forked_archive()).await.ok().flatten();
    let found = *context.forked.borrow();
    if [recorded, found].contains(&Some(archive.id())) { Err(context.fork(archive)) } else { Ok(()) }
}

/// Writes this node's progress if it has changed since version `written`, and reads that of the others on request.
async fn exchange(
    context: &Context,
    archive: &Archive,
    cluster_view: &ClusterView,
    written: &mut u64,
) -> Result<(), ArchiveError> {
    check_fork(context, cluster_view.system(), archive).await?;
    let version = context.progress.version();
    if version != *written {
        let statuses = context.progress.statuses();
        archive.write_status(context.node_id, statuses.clone()).await?;
        context.progress.merge(statuses, None);
        *written = version;
    }
    if context.progress.take_read_request() {
        let read_ms = cluster_view.system().clock.now_ms();
        let statuses = archive.statuses().await?;
        let catalog = cluster_view.catalog();
        let current = statuses.into_values().filter(|status| !catalog.is_deleted(status.group_id));
        context.progress.merge(current, Some(read_ms));
    }
    Ok(())
}

/// Returns the longest time for which the archive keeps deleted data. The base that has it is replaced, that replacement
/// leaves the retention period, and retention is next applied.
pub fn lifetime_max(context: &Context) -> Duration {
    context.base_age_max() + context.retention + EXPIRY_INTERVAL_MAX.min(context.base_age_max())
}

/// Applies retention until the node stops.
pub async fn expire(context: Arc<Context>, cluster_view: ClusterView) {
    let interval = context.base_age_max().min(EXPIRY_INTERVAL_MAX);
    let mut is_done = false;
    loop {
        tokio::time::sleep(if is_done { interval } else { interval.min(EXPIRY_DELAY) }).await;
        let Some(archive) = context.owned.borrow().clone() else { continue };
        let error = prune(&context, &archive, &cluster_view).await.err();
        is_done = error.is_none();
        context.progress.report(Task::Retention, error);
    }
}

/// Prunes the groups that this node leads. The leader of the system group also prunes deleted namespaces.
async fn prune(context: &Context, archive: &Archive, cluster_view: &ClusterView) -> Result<(), ArchiveError> {
    let catalog = cluster_view.catalog();
    let groups = archive.groups().await?;
    context.progress.retain(|group_id| !catalog.is_deleted(group_id) || groups.contains(&group_id));
    let mut outcome = Ok(());
    for group_id in groups {
        let pruned = if context.progress.leads(group_id) {
            archive.prune(group_id, context.retention).await
        } else if catalog.is_deleted(group_id) && context.progress.leads(DEFAULT_GROUP) {
            archive.prune_deleted(group_id, context.retention).await
        } else {
            continue;
        };
        outcome = outcome.and(pruned.map(drop));
    }
    Ok(outcome?)
}
