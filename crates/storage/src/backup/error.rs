//! Backup errors, and the file names that appear in them.

use std::path::PathBuf;

use crate::file::FileError;
use crate::file::sealed::SealError;
use crate::snapshot::SnapshotError;

/// The name of the file that marks a backup as complete.
pub(super) const BACKUP: &str = "BACKUP";

pub(super) const SNAPSHOT: &str = "snapshot";

pub(super) const NAMESPACES: &str = "namespaces";

/// An error writing or reading a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// The target directory is not empty. Using it could cause existing files to be overwritten or mistaken for backup
    /// files.
    #[error("{} is not empty; choose a new or empty directory for the backup", directory.display())]
    NotEmpty {
        /// The target directory.
        directory: PathBuf,
    },
    /// The directory holds an interrupted backup, or no backup at all.
    #[error("{} is not a complete backup: it has no {BACKUP} file", directory.display())]
    Incomplete {
        /// The directory that was opened.
        directory: PathBuf,
    },
    /// The `BACKUP` file is corrupt or has an unsupported format version.
    #[error("{BACKUP}: {0}")]
    Seal(#[from] SealError),
    /// The `BACKUP` file has a valid checksum but cannot be decoded.
    #[error("cannot decode the {BACKUP} file: {0}")]
    Decode(#[from] prost::DecodeError),
    /// The `BACKUP` file lacks a required field.
    #[error("the {BACKUP} file is missing the `{0}` field")]
    Missing(&'static str),
    /// A snapshot file is corrupt, is missing, or does not match the manifest.
    #[error("{SNAPSHOT}: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The backup contains either data from another backup or a file that is not listed in the manifest.
    #[error("{} is not part of the backup", path.display())]
    Stray {
        /// The unexpected file or directory.
        path: PathBuf,
    },
    /// The backup of a namespace is corrupt or missing.
    #[error("{NAMESPACES}/{name}: {source}")]
    Namespace {
        /// The name of the namespace.
        name: String,
        /// The underlying error.
        source: Box<BackupError>,
    },
    /// A namespace name is not a single path component, so it could point outside the backup.
    #[error("invalid namespace name {0:?}")]
    Name(String),
}

impl BackupError {
    pub(super) fn within(name: &str) -> impl FnOnce(BackupError) -> BackupError {
        move |source| BackupError::Namespace { name: name.to_owned(), source: Box::new(source) }
    }
}
