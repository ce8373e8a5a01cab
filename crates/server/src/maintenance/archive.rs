//! The continuous archive: uploads each namespace's committed log, and a base from time to time.
//!
//! - [`uploader`] runs for each replica. The leader uploads, and a follower steps in if the leader cannot.
//! - [`session`] runs for the node. It claims the archive, exchanges progress with other nodes and applies retention.
//! - [`history`] runs for the node. It decides whether the archive continues with this cluster or with a copy of it.
//!
//! # Correctness
//!
//! Only applied entries are uploaded, and segments are never overwritten, so concurrent writers cannot fork the
//! archive. A replica extends the log only after it has found the hash of its end in its own history. A recovery point is read from the clock before a majority confirms the leader's applied index, and is
//! published after the log up to that index is archived.

mod error;
mod position;
mod progress;
mod context;
mod base;
mod segments;
mod uploader;
mod history;
mod session;

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_proto::v1;
use futures::future::join_all;
use prometheus::Registry;

use self::context::Context;
pub use self::error::ArchiveError;
use self::history::{FindReplica, Ownership};
use self::progress::Progress;
use self::uploader::Uploader;
use crate::config::Config;
use crate::namespaces::cluster_view::ClusterView;

/// The time for which a last upload may delay a shutdown or the removal of a replica.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's part in writing the archive. It does nothing unless `archive_url` is set. Cheap to clone.
#[derive(Clone)]
pub struct Archiver(Option<Arc<Context>>);

impl Archiver {
    /// Starts archiving the system group, without waiting for the store.
    pub fn start(
        config: &Config,
        cluster_view: &ClusterView,
        catalog: &CatalogSync,
        find_replica: FindReplica,
        registry: &Registry,
    ) -> Result<Archiver, ArchiveError> {
        let system = cluster_view.system();
        let progress = Progress::register(system.clock.clone(), registry)?;
        let Some(url) = &config.archive_url else { return Ok(Archiver(None)) };
        let context = Arc::new(Context::new(url.parse()?, config, progress)?);
        system.spawn(session::run(context.clone(), cluster_view.clone()));
        system.spawn(session::expire(context.clone(), cluster_view.clone()));
        let ownership = Ownership {
            context: context.clone(),
            cluster_view: cluster_view.clone(),
            catalog: catalog.clone(),
            find_replica,
        };
        system.spawn(ownership.run());
        system.spawn(history::follow_namespaces(context.clone(), catalog.clone()));
        system.spawn(history::record_forks(context.clone(), catalog.clone()));
        let archiver = Archiver(Some(context));
        archiver.follow(system, dwell_proto::DEFAULT_NAMESPACE, None);
        Ok(archiver)
    }

    /// Archives a replica until it stops. `created_ms` is the cluster time of its namespace's creation, if it began empty.
    pub fn follow(&self, group: &Group, namespace: &str, created_ms: Option<u64>) {
        if let Some(context) = &self.0 {
            group.spawn(Uploader::new(context.clone(), group.clone()).run(namespace.to_owned(), created_ms));
        }
    }

    /// Tries to upload what is left of a stopped replica's log, which may be about to be deleted.
    pub async fn close(&self, group: &Group) {
        let Some(context) = &self.0 else { return };
        best_effort(Uploader::new(context.clone(), group.clone()).flush()).await;
        context.progress.forget_replica(group.group_id);
    }

    /// Tries to upload what is left of all logs before the node stops.
    pub async fn flush(&self, groups: &[Group]) {
        let Some(context) = &self.0 else { return };
        let flushes: Vec<_> = groups.iter().map(|it| Uploader::new(context.clone(), it.clone()).flush()).collect();
        best_effort(async {
            let outcomes = join_all(flushes).await;
            let owned = context.owned.borrow().clone();
            if let Some(archive) = owned {
                archive.write_status(context.node_id, context.progress.statuses()).await?;
            }
            outcomes.into_iter().collect::<Result<(), ArchiveError>>()
        })
        .await;
    }

    /// Returns the longest time for which the archive keeps deleted data, or `None` if there is no archive.
    pub fn lifetime_max(&self) -> Option<Duration> {
        self.0.as_deref().map(session::lifetime_max)
    }

    /// Returns this node's status, or `None` if there is no archive.
    pub fn status(&self) -> Option<v1::ArchiveStatus> {
        self.0.as_ref().map(|context| context.progress.summary(context.lag_max()))
    }
}

async fn best_effort(upload: impl Future<Output = Result<(), ArchiveError>>) {
    match tokio::time::timeout(FLUSH_TIMEOUT, upload).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "failed to archive the last log entries"),
        Err(_) => tracing::warn!("timed out archiving the last log entries"),
    }
}
