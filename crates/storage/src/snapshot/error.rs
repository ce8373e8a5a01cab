//! Snapshot errors.

use std::io;

use crate::corruption::{is_database_corruption, is_file_corruption};
use crate::file::sealed::SealError;
use crate::file::{FileError, disk_full};
use crate::verify::VerifyError;
use crate::verify::manifest_framing::ManifestFramingError;

/// An error building, receiving or reading a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// A RocksDB operation failed or detected corruption.
    #[error("snapshot database error: {0}")]
    Database(#[from] rocksdb::Error),
    /// The RocksDB manifest is malformed, so the database was not opened.
    #[error(transparent)]
    ManifestFraming(#[from] ManifestFramingError),
    /// A file failed verification against its embedded checksums.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The snapshot would fill the disk.
    #[error(
        "{} MiB of free disk space is needed, but only {} MiB is available; free up or add disk space",
        needed.div_ceil(1 << 20),
        *free >> 20
    )]
    NoSpace {
        /// Bytes required.
        needed: u64,
        /// Bytes available.
        free: u64,
    },
    /// The manifest is corrupt or has an unsupported format version.
    #[error("invalid snapshot manifest: {0}")]
    Seal(#[from] SealError),
    /// The manifest has a valid checksum but cannot be decoded.
    #[error("cannot decode the snapshot manifest: {0}")]
    Decode(#[from] prost::DecodeError),
    /// A file name in the manifest appears more than once or could refer to a path outside the snapshot directory.
    #[error("snapshot manifest has an invalid or duplicate file name {name:?}")]
    FileName {
        /// The rejected file name.
        name: String,
    },
    /// A chunk belongs to a file that the manifest does not list.
    #[error("file {name:?} is not listed in the snapshot manifest")]
    UnknownFile {
        /// The file name.
        name: String,
    },
    /// A chunk extends past the end of its file, according to the length in the manifest.
    #[error("byte range {offset}..{end} extends past the end of {name} ({length} bytes)")]
    OutOfRange {
        /// The file name.
        name: String,
        /// The start offset of the chunk.
        offset: u64,
        /// The end offset of the chunk, exclusive.
        end: u64,
        /// The file length according to the manifest.
        length: u64,
    },
    /// The length of a file does not match the manifest.
    #[error("size mismatch in {name}: expected {expected} bytes, got {got}")]
    Length {
        /// The file name.
        name: String,
        /// The actual length, in bytes.
        got: u64,
        /// The length according to the manifest, in bytes.
        expected: u64,
    },
    /// The checksum of a file does not match the manifest.
    #[error("checksum mismatch in {name}: expected {expected:08x}, got {got:08x}")]
    Checksum {
        /// The file name.
        name: String,
        /// The checksum of the current contents.
        got: u32,
        /// The checksum according to the manifest.
        expected: u32,
    },
}

impl SnapshotError {
    /// Returns `true` if a local snapshot file is corrupt or missing.
    pub fn is_corruption(&self) -> bool {
        match self {
            SnapshotError::Io(FileError { source, .. }) => is_file_corruption(source),
            SnapshotError::Database(error) => is_database_corruption(error),
            SnapshotError::Verify(error) => error.is_corruption(),
            SnapshotError::Length { .. } | SnapshotError::Checksum { .. } | SnapshotError::ManifestFraming(_) => true,
            _ => false,
        }
    }

    /// Returns `true` if the operation failed for lack of disk space, and can be retried.
    pub fn is_disk_full(&self) -> bool {
        match self {
            SnapshotError::NoSpace { .. } => true,
            SnapshotError::Io(FileError { source, .. }) => disk_full::is_io_error(source),
            SnapshotError::Database(error) => disk_full::is_database_error(error),
            _ => false,
        }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        let kind = match &error {
            error if error.is_disk_full() => io::ErrorKind::StorageFull,
            SnapshotError::Io(FileError { source, .. }) => source.kind(),
            SnapshotError::Database(_) => io::ErrorKind::Other,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, error)
    }
}
