//! The settings and resources that the archiver's tasks share.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Key, Location};
use dwell_consensus::types::NodeId;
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

/// The shared state of a node's archiver.
pub struct Context {
    pub node_id: NodeId,
    pub location: Location,
    pub key: Option<Key>,
    pub interval: Duration,
    pub retention: Duration,
    pub progress: Progress,
    /// The archive, while this cluster is known to own it.
    pub claimed: watch::Sender<Option<Arc<Archive>>>,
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
            upload_bytes: Arc::new(Semaphore::new(UPLOAD_BYTES_MAX)),
            first_bases: Semaphore::new(FIRST_BASES_MAX),
            renewals: Semaphore::new(1),
        })
    }

    pub fn archive(&self) -> Option<Arc<Archive>> {
        self.claimed.borrow().clone()
    }

    /// Returns the age at which the base of a changed namespace is renewed.
    pub fn base_age_max(&self) -> Duration {
        self.retention / BASES_PER_RETENTION
    }
}
