//! What can go wrong with the log.

use std::path::{Path, PathBuf};

/// A fault of the log. Cloned to everyone who waited for the same write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The directory cannot be used: permissions, another process has it open, or it is no log.
    #[error("cannot open the log in {}: {reason}", directory.display())]
    Open {
        /// The log's directory.
        directory: PathBuf,
        /// What the system or raft-engine said.
        reason: String,
    },
    /// What is on disk is not what was written. Never served, never mended silently: a node that forgot
    /// what it acknowledged would break the promise of the majority it was part of.
    #[error("the log is corrupt: {0}")]
    Corrupt(String),
    /// The directory holds an older copy of this node's log.
    #[error("the log is an older copy: it ends with batch {found}, but batch {acknowledged} was acknowledged")]
    Older {
        /// The last batch in the log.
        found: u64,
        /// The last batch that the node is known to have acknowledged.
        acknowledged: u64,
    },
    /// The directory holds the log of another node, or one that this node no longer remembers.
    #[error("the log is not the one that this node last wrote to")]
    Foreign,
    /// Written by a newer node.
    #[error("the log has format version {got}, this node reads up to {known}")]
    Version {
        /// The version found.
        got: u32,
        /// The version that this node writes.
        known: u32,
    },
    /// The system refused to read. What was written may still be there.
    #[error("the log cannot be read: {0}")]
    Read(String),
    /// Options that contradict each other.
    #[error("invalid log options: {0}")]
    Options(String),
    /// An earlier write failed. Whether it reached the disk is unknown, so nothing may follow it: the node
    /// has to be restarted.
    #[error("the log cannot be written any more: {0}")]
    Failed(String),
    /// Entries must follow each other without holes.
    #[error("group {group}: entry {index} cannot be appended, {expected} is next")]
    Hole {
        /// The group.
        group: u64,
        /// What was to be appended.
        index: u64,
        /// The position after the last entry.
        expected: u64,
    },
    /// The position was purged: it is covered by a snapshot.
    #[error("group {group}: entry {index} was purged, the log begins after {purged}")]
    Purged {
        /// The group.
        group: u64,
        /// The position asked for.
        index: u64,
        /// The last purged position.
        purged: u64,
    },
    /// Group 0 belongs to the log itself.
    #[error("group 0 is reserved")]
    ReservedGroup,
}

/// How a full disk is called by raft-engine, which has two names for it, and by the system.
const DISK_FULL: [&str; 3] = ["nospace", "StorageFull", "No space left on device"];

impl LogError {
    /// A write failed. Says in plain words if a full disk did it.
    pub(super) fn failed(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        let is_full = DISK_FULL.iter().any(|name| reason.contains(name));
        Self::Failed(if is_full { format!("the disk is full: {reason}") } else { reason })
    }

    pub(super) fn open(directory: &Path, reason: impl ToString) -> Self {
        Self::Open { directory: directory.to_path_buf(), reason: reason.to_string() }
    }
}

impl From<LogError> for std::io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::Corrupt(_) | LogError::Older { .. } | LogError::Foreign => std::io::ErrorKind::InvalidData,
            LogError::Options(_) | LogError::Hole { .. } | LogError::Purged { .. } | LogError::ReservedGroup => {
                std::io::ErrorKind::InvalidInput
            }
            LogError::Open { .. } | LogError::Version { .. } | LogError::Read(_) | LogError::Failed(_) => {
                std::io::ErrorKind::Other
            }
        };
        std::io::Error::new(kind, error)
    }
}
