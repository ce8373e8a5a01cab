//! Error types for the state store.

use std::io;
use std::path::PathBuf;

use dwell_machine::UnsupportedFormat;

use crate::corruption::{CorruptPart, CorruptionSignal, is_database_corruption};
use crate::file::sealed::SealError;
use crate::file::{FileError, disk_full};
use crate::snapshot::SnapshotError;
use crate::verify::manifest_framing::ManifestFramingError;

/// An error in the state store. Any such error is fatal, because applying further log entries would make this replica
/// diverge from the others.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// A RocksDB operation failed or detected corruption.
    #[error("state database error: {0}")]
    Database(#[from] rocksdb::Error),
    /// The RocksDB manifest is malformed, so the database was not opened.
    #[error(transparent)]
    ManifestFraming(#[from] ManifestFramingError),
    /// The pointer file, which identifies the current database, is corrupt or has an unsupported version.
    #[error("failed to decode {}: {source}", path.display())]
    Pointer {
        /// The path of the pointer file.
        path: PathBuf,
        /// The underlying error.
        source: SealError,
    },
    /// A database has data, but the pointer file that marks it as current is missing. Starting with an empty database
    /// would lose writes that this node has confirmed.
    #[error(
        "{} contains a non-empty database, but the pointer file {} is missing",
        directory.display(),
        pointer.display()
    )]
    PointerMissing {
        /// The database directory.
        directory: PathBuf,
        /// The path of the missing pointer file.
        pointer: PathBuf,
    },
    /// The directory of the current database, or RocksDB's `CURRENT` file in it, is missing.
    #[error("the current state database {} is missing", directory.display())]
    DatabaseMissing {
        /// The expected path of the database.
        directory: PathBuf,
    },
    /// A snapshot's database and manifest are at different log positions.
    #[error("inconsistent snapshot: the last applied log entry in the database does not match the manifest")]
    SnapshotMismatch,
    /// A snapshot has a format that this build cannot interpret.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFormat),
    /// A snapshot could not be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl StateError {
    /// Converts a RocksDB error, and notifies `signal` if the error indicates corruption.
    pub(super) fn reported(error: rocksdb::Error, signal: &CorruptionSignal) -> StateError {
        let error = StateError::from(error);
        if error.is_corruption() {
            signal.report(CorruptPart::State, &error);
        }
        error
    }

    /// Returns `true` if files are corrupt or missing. Returns `false` for I/O failures and for files in an
    /// unsupported format.
    pub fn is_corruption(&self) -> bool {
        match self {
            StateError::Pointer { source, .. } => !matches!(source, SealError::Unsupported(_)),
            StateError::PointerMissing { .. } | StateError::DatabaseMissing { .. } | StateError::ManifestFraming(_) => {
                true
            }
            StateError::Database(error) => is_database_corruption(error),
            StateError::Snapshot(error) => error.is_corruption(),
            StateError::Io { .. } | StateError::SnapshotMismatch | StateError::Unsupported(_) => false,
        }
    }

    /// Returns `true` if the operation failed for lack of disk space.
    pub fn is_disk_full(&self) -> bool {
        match self {
            StateError::Io(FileError { source, .. }) => disk_full::is_io_error(source),
            StateError::Database(error) => disk_full::is_database_error(error),
            StateError::Snapshot(error) => error.is_disk_full(),
            _ => false,
        }
    }
}

impl From<StateError> for io::Error {
    fn from(error: StateError) -> Self {
        let kind = match &error {
            error if error.is_disk_full() => io::ErrorKind::StorageFull,
            StateError::Io(FileError { source, .. }) => source.kind(),
            StateError::Pointer { .. } | StateError::SnapshotMismatch => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
