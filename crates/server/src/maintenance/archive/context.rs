//! The settings and resources that the archiver's tasks share.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Key, Location};
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeId};
use tokio::sync::{Semaphore, watch};

use super::error::ArchiveError;
use super::progress::Progress;
use crate::config::Config;

/// The total size of the segments that a node uploads at a time. Encoding them takes up to twice as much again.
const UPLOAD_BYTES_MAX: usize = 32 << 20;
/// The number of concurrent bases for groups that cannot be archived without one.
const FIRST_BASES_MAX: usize = 3;
/// A changing namespace gets at least this many bases per retention period. Data expires a whole base at a time, so this
/// bounds how long it outlives the period.
const BASES_PER_RETENTION: u32 = 7;
/// The number of upload intervals by which the archive may lag. That is twice its normal maximum.
const LAG_INTERVALS_MAX: u32 = 10;
/// The lag that is acceptable with any interval, because one slow request can cause it.
const LAG_ACCEPTED: Duration = Duration::from_secs(20);

/// The shared state of a node's archiver.
pub struct Context {
    pub node_id: NodeId,
    pub location: Location,
    pub key: Option<Key>,
    pub interval: Duration,
    pub retention: Duration,
    pub progress: Progress,
    /// The archive, while it has this cluster's claim. A copy of the cluster has the same claim.
    pub claimed: watch::Sender<Option<Arc<Archive>>>,
    /// The claimed archive, once the replicas on this node have found no other [history](super::history) in it.
    pub compared: watch::Sender<Option<Arc<Archive>>>,
    /// The claimed archive, once it is known to continue with this cluster's history.
    pub owned: watch::Sender<Option<Arc<Archive>>>,
    /// The ID of the last archive in which this node has found another history.
    pub forked: watch::Sender<Option<u64>>,
    pub upload_bytes: Arc<Semaphore>,
    pub first_bases: Semaphore,
    /// Separate from `first_bases`, so that a new namespace does not wait for the renewal of a large one.
    pub renewals: Semaphore,
}

impl Context {
    pub fn new(location: Location, config: &Config, progress: Progress) -> Result<Context, ArchiveError> {
        Ok(Context {
            node_id: config.node_id,
            location,
            key: config.archive_key_file.as_deref().map(Key::read).transpose()?,
            interval: Duration::from_millis(config.archive_interval_ms),
            retention: Duration::from_millis(config.archive_retention_ms),
            progress,
            claimed: watch::Sender::new(None),
            compared: watch::Sender::new(None),
            owned: watch::Sender::new(None),
            forked: watch::Sender::new(None),
            upload_bytes: Arc::new(Semaphore::new(UPLOAD_BYTES_MAX)),
            first_bases: Semaphore::new(FIRST_BASES_MAX),
            renewals: Semaphore::new(1),
        })
    }

    /// Returns the age of the recovery point above which the archive is reported as behind.
    pub fn lag_max(&self) -> Duration {
        LAG_ACCEPTED.max(self.interval * LAG_INTERVALS_MAX)
    }

    /// Subscribes to the archive to which a group's log may be written.
    pub fn archive_for(&self, group_id: GroupId) -> watch::Receiver<Option<Arc<Archive>>> {
        if group_id == DEFAULT_GROUP { self.compared.subscribe() } else { self.owned.subscribe() }
    }

    /// Sets `stage`, which is `compared` or `owned`, unless `archive` has been released meanwhile.
    pub fn promote(&self, stage: &watch::Sender<Option<Arc<Archive>>>, archive: &Arc<Archive>) {
        // The borrow delays a concurrent release, which then clears every stage.
        let claimed = self.claimed.borrow();
        if claimed.as_ref().is_some_and(|claimed| Arc::ptr_eq(claimed, archive)) {
            stage.send_replace(Some(archive.clone()));
        }
    }

    /// Stops all writing until the archive is claimed again.
    pub fn release(&self) {
        for archive in [&self.claimed, &self.compared, &self.owned] {
            archive.send_if_modified(|archive| archive.take().is_some());
        }
    }

    /// Stops all writing to an archive that holds another history, and returns the error to report.
    pub fn fork(&self, archive: &Archive) -> ArchiveError {
        self.forked.send_if_modified(|forked| forked.replace(archive.id()) != Some(archive.id()));
        self.release();
        // The statuses describe the other history, and must not pass for this cluster's recovery point.
        self.progress.retain(|_| false);
        ArchiveError::Forked { location: self.location.to_string() }
    }

    /// Returns the age at which the base of a changed namespace is renewed.
    pub fn base_age_max(&self) -> Duration {
        self.retention / BASES_PER_RETENTION
    }
}
