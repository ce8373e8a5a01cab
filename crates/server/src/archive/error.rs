//! The errors of the archiver.

use dwell_consensus::maintenance::backup::BackupError;

/// An error that keeps the archive from advancing.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The repository is unreachable, damaged or in use by another cluster.
    #[error(transparent)]
    Repository(#[from] dwell_backup::Error),
    /// The archive holds entries that the cluster has lost.
    #[error(
        "entry {index} of Raft group {group_id} is in the archive but not in this cluster, which has lost writes; \
         restore from the archive, or set `archive_url` to an empty location"
    )]
    Diverged {
        /// The Raft group.
        group_id: u64,
        /// The index of the last archived entry.
        index: u64,
    },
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
