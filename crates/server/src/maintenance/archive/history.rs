//! Keeps two histories of one cluster out of one archive.
//!
//! A cluster that was copied, or rolled back to a snapshot of its machines, has a valid claim. Its uploaders find out by
//! comparing hashes, but each only for its own group. These rules make the decision one for the whole cluster:
//!
//! - A node that starts writes nothing until it has compared all of its replicas with the archive.
//! - It then commits an entry in the system group, and writes to no other group until that entry is archived. Only one
//!   history can extend the system group's log, so two copies cannot share out the namespaces.
//! - The system group's log advances while any other does. It therefore also stops a node that has no replica of the
//!   namespaces in which a stale copy is behind.
//! - A fork is recorded in the system group. It then outlasts restarts, and the log entries that revealed it.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Error};
use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId};
use dwell_machine::{Command, Identify};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::context::Context;
use super::error::ArchiveError;
use super::progress::Task;
use super::uploader::Uploader;
use crate::namespaces::cluster_view::ClusterView;

/// The longest pause between attempts to commit an entry or to find it in the archive.
const RETRY_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The time for a replica to start and catch up, or for its leader to report a fork. A namespace that takes longer,
/// perhaps for lack of a majority, must not stop the archive of the others.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of upload intervals between the entries that follow the progress of other groups.
const FOLLOW_INTERVALS: u32 = 5;

/// Finds this node's running replica of a group.
pub type FindReplica = Box<dyn Fn(GroupId) -> Option<Group> + Send + Sync>;

/// The task that decides, after each claim, whether this node may write to the archive.
pub struct Ownership {
    pub context: Arc<Context>,
    pub cluster_view: ClusterView,
    pub catalog: CatalogSync,
    pub find_replica: FindReplica,
}

/// The steps that need no repetition when the same archive is claimed again.
struct Established {
    archive_id: u64,
    /// The index of an entry that was committed after the comparison.
    index: u64,
}

impl Ownership {
    /// Sets [`Context::compared`] and then [`Context::owned`] after each claim, until the node stops.
    pub async fn run(self) {
        let mut claimed = self.context.claimed.subscribe();
        let mut established = None;
        loop {
            let archive = claimed.borrow_and_update().clone();
            let establishing = async {
                if let Some(archive) = archive {
                    self.establish(&archive, &mut established).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                changed = claimed.changed() => if changed.is_err() { return },
                () = establishing => {}
            }
        }
    }

    async fn establish(&self, archive: &Arc<Archive>, established: &mut Option<Established>) {
        let context = &self.context;
        let system = self.cluster_view.system();
        let known = established.as_ref().filter(|known| known.archive_id == archive.id()).map(|known| known.index);
        while known.is_none() && !self.is_done(self.compare_all(archive).await.map(|()| true)).await {}
        context.promote(&context.compared, archive);
        let index = match known {
            Some(index) => index,
            None => {
                commit(context, &self.catalog, Identify::default()).await;
                system.progress().last_applied().map_or(0, |applied| applied.index)
            }
        };
        *established = Some(Established { archive_id: archive.id(), index });
        let mut uploader = Uploader::new(context.clone(), system.clone());
        while !self.is_done(uploader.contribute(archive, index).await).await {}
        context.promote(&context.owned, archive);
    }

    /// Reports the outcome of an attempt, and pauses before the next one unless it has succeeded.
    async fn is_done(&self, outcome: Result<bool, ArchiveError>) -> bool {
        let is_done = matches!(outcome, Ok(true));
        self.context.progress.report(Task::Ownership, outcome.err());
        if !is_done {
            pause(&self.context).await;
        }
        is_done
    }

    /// Compares the archived namespaces that are placed on this node.
    async fn compare_all(&self, archive: &Archive) -> Result<(), ArchiveError> {
        let groups = archive.groups().await?;
        let catalog = self.cluster_view.catalog();
        let is_placed =
            |group_id| catalog.by_group_id(group_id).is_some_and(|it| it.nodes.contains(&self.context.node_id));
        let placed = groups.into_iter().filter(|group_id| *group_id != DEFAULT_GROUP && is_placed(*group_id));
        let deadline = Instant::now() + COMPARE_TIMEOUT;
        try_join_all(placed.map(|group_id| self.compare(archive, group_id, deadline))).await.map(drop)
    }

    async fn compare(&self, archive: &Archive, group_id: GroupId, deadline: Instant) -> Result<(), ArchiveError> {
        loop {
            if let Some(group) = (self.find_replica)(group_id) {
                match Uploader::new(self.context.clone(), group).compare(archive).await {
                    Ok(false) => {}
                    Err(
                        error @ (ArchiveError::Forked { .. }
                        | ArchiveError::Repository(Error::Store { .. } | Error::AccessDenied { .. })),
                    ) => return Err(error),
                    // Damage concerns only this group, whose uploader reports it.
                    Ok(true) | Err(_) => return Ok(()),
                }
            }
            if Instant::now() >= deadline {
                return Ok(());
            }
            pause(&self.context).await;
        }
    }
}

/// Commits an entry in the system group from time to time while other groups are being archived.
pub async fn follow_namespaces(context: Arc<Context>, catalog: CatalogSync) {
    let mut followed = Vec::new();
    loop {
        sleep(context.interval * FOLLOW_INTERVALS).await;
        let others = context.progress.statuses().into_iter().filter(|status| status.group_id != DEFAULT_GROUP);
        let indexes: Vec<_> = others.map(|status| status.index).collect();
        if context.progress.leads(DEFAULT_GROUP) && context.owned.borrow().is_some() && indexes != followed {
            commit(&context, &catalog, Identify::default()).await;
            followed = indexes;
        }
    }
}

/// Records each fork that this node finds, so that all nodes stop writing to that archive for good.
pub async fn record_forks(context: Arc<Context>, catalog: CatalogSync) {
    let mut forked = context.forked.subscribe();
    forked.mark_changed();
    while forked.changed().await.is_ok() {
        let Some(forked_archive) = *forked.borrow_and_update() else { continue };
        commit(&context, &catalog, Identify { forked_archive, ..Identify::default() }).await;
    }
}

/// Commits a command in the system group, and waits until this node has applied it.
async fn commit(context: &Context, catalog: &CatalogSync, identify: Identify) {
    while let Err(error) = catalog.commit(Command::Identify(identify.clone())).await {
        tracing::debug!(%error, "failed to commit an entry for the archive; retrying");
        pause(context).await;
    }
}

async fn pause(context: &Context) {
    sleep(context.interval.min(RETRY_INTERVAL_MAX)).await;
}
