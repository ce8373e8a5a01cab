//! Raft log errors.

use std::path::{Path, PathBuf};

use dwell_machine::UnsupportedFormat;

use crate::file::disk_full;

/// A Raft log error. If a write fails, each caller that is waiting for it receives a clone of the error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The directory is inaccessible, is in use by another process, or does not hold a log.
    #[error("cannot open the log in {}: {reason}", directory.display())]
    Open {
        /// The log's directory.
        directory: PathBuf,
        /// The error from the operating system or raft-engine.
        reason: String,
    },
    /// The data on disk differs from what was written.
    ///
    /// Corrupt data is never served. It is not silently repaired either, because dropping acknowledged entries would
    /// break Raft's durability guarantee.
    #[error("the log is corrupt: {0}")]
    Corrupt(String),
    /// The directory holds an older copy of this node's log.
    #[error(
        "the Raft log is stale: the last write batch on disk is {found}, but this node has already acknowledged batch \
         {acknowledged}"
    )]
    Older {
        /// The sequence number of the last write batch in the log.
        found: u64,
        /// The sequence number of the last write batch that the node is known to have acknowledged.
        acknowledged: u64,
    },
    /// The entire data directory is an older copy. Unlike with [`LogError::Older`], the votes are outdated too, so the
    /// node cannot safely recover from its peers.
    #[error(
        "the data directory was rolled back: its log ends with batch {found}, but this node has acknowledged batch \
         {acknowledged}. Put the current directory back, or replace the node using a new node ID. If neither another \
         node nor the archive has newer data, delete {} to accept the loss. See \
         docs/operations/recovery.md#a-data-directory-was-rolled-back",
        witness.display()
    )]
    RolledBack {
        /// The sequence number of the last write batch in the log.
        found: u64,
        /// The sequence number of the last write batch that the node is known to have acknowledged.
        acknowledged: u64,
        /// The file that holds the evidence.
        witness: PathBuf,
    },
    /// The directory holds another node's log, or an old log that this node no longer has a record of.
    #[error("Raft log ID mismatch: the log belongs to another node or is outdated")]
    Foreign,
    /// The log is intact, but has an unsupported format.
    #[error("cannot open the log: {0}")]
    Unsupported(#[from] UnsupportedFormat),
    /// A read failed with an I/O error. The data may still be intact.
    #[error("failed to read the log: {0}")]
    Read(String),
    /// The options are invalid or inconsistent.
    #[error("invalid log options: {0}")]
    Options(String),
    /// A write failed. It is unknown whether the data reached the disk, so the log rejects all further writes until the
    /// node restarts.
    #[error("the log is no longer writable: {0}")]
    Failed(String),
    /// Purged entries may remain in old files. The log is still usable.
    #[error("failed to rewrite the log's files: {0}")]
    NotRewritten(String),
    /// An append would leave a gap in the log.
    #[error("group {group}: cannot append entry {index}; the next index is {expected}")]
    Hole {
        /// The group ID.
        group: u64,
        /// The index of the rejected entry.
        index: u64,
        /// The index after the last entry.
        expected: u64,
    },
    /// The entry at this index has been purged from the log, because a snapshot covers it.
    #[error("group {group}: entry {index} was purged; the log starts after index {purged}")]
    Purged {
        /// The group ID.
        group: u64,
        /// The requested index.
        index: u64,
        /// The last purged index.
        purged: u64,
    },
    /// Group 0 is reserved for the log's own metadata.
    #[error("Raft group ID 0 is reserved")]
    ReservedGroup,
}

impl LogError {
    pub(super) fn failed(reason: impl ToString) -> Self {
        Self::Failed(reason.to_string())
    }

    /// Creates the error for a failed write, with a readable prefix if the disk is full.
    pub(super) fn write(action: &str, error: &std::io::Error) -> Self {
        let prefix = if disk_full::is_io_error(error) { "the disk is full: " } else { "" };
        Self::Failed(format!("{prefix}{action}: {error}"))
    }

    /// Creates the error for a write that failed in raft-engine. See [`LogError::write`].
    pub(super) fn engine(action: &str, error: &raft_engine::Error) -> Self {
        match error {
            raft_engine::Error::Io(error) => Self::write(action, error),
            // raft-engine asks for another attempt only after it has run out of space.
            raft_engine::Error::TryAgain(_) => Self::write(action, &std::io::ErrorKind::StorageFull.into()),
            error => Self::Failed(format!("{action}: {error}")),
        }
    }

    pub(super) fn open(directory: &Path, reason: impl ToString) -> Self {
        Self::Open { directory: directory.to_path_buf(), reason: reason.to_string() }
    }
}

impl From<LogError> for std::io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Corrupt(_) | LogError::Older { .. } | LogError::RolledBack { .. } | LogError::Foreign => {
                std::io::ErrorKind::InvalidData
            }
            LogError::Options(_) | LogError::Hole { .. } | LogError::Purged { .. } | LogError::ReservedGroup => {
                std::io::ErrorKind::InvalidInput
            }
            LogError::Open { .. }
            | LogError::Unsupported(_)
            | LogError::Read(_)
            | LogError::Failed(_)
            | LogError::NotRewritten(_) => std::io::ErrorKind::Other,
        };
        std::io::Error::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn a_full_disk_is_recognized_by_the_type_of_the_error() {
        let is_full = |error| LogError::engine("writing", &error).to_string().contains("the disk is full");
        assert!(is_full(raft_engine::Error::Io(io::ErrorKind::StorageFull.into())));
        assert!(is_full(raft_engine::Error::TryAgain(String::new())));
        assert!(!is_full(raft_engine::Error::Io(io::Error::other("/mnt/nospace"))));
    }
}
