//! The errors of the archiver.

use std::time::Duration;

use dwell_consensus::maintenance::backup::BackupError;

/// An error that keeps the archive from advancing.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The repository is unreachable, damaged or in use by another cluster.
    #[error(transparent)]
    Repository(#[from] dwell_backup::Error),
    /// The archive holds entries that the cluster does not have.
    #[error(
        "the history in the archive at {location} has forked from this cluster's, so this cluster is not archived: it \
         has lost writes, or a copy of it writes there; restore from the archive, or set `archive_url` to an empty \
         location"
    )]
    Forked {
        /// The repository's URL or path.
        location: String,
    },
    /// No request has failed, but the recovery point is too old.
    #[error("the archive is more than {} s behind; check whether its store is slow or hangs", lag_max.as_secs())]
    Behind {
        /// The greatest acceptable age.
        lag_max: Duration,
    },
    /// No request has failed, but a namespace has no recovery point yet.
    #[error("the first full copy of a namespace is still being uploaded, so that namespace cannot be restored yet")]
    FirstBase,
    /// The Raft log is unreadable.
    #[error("failed to read the Raft log: {0}")]
    Log(#[from] std::io::Error),
    /// The state could not be exported.
    #[error("failed to export a base: {0}")]
    Export(#[from] BackupError),
    /// A metric is registered twice.
    #[error("failed to register a metric: {0}")]
    Metrics(#[from] prometheus::Error),
}
