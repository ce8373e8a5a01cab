//! A handle to a complete snapshot on disk.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use bytes::{Bytes, BytesMut};

use super::error::SnapshotError;
use super::manifest::{Manifest, SnapshotFile};
use crate::corruption::{CorruptPart, CorruptionSignal};
use crate::file::{DirectoryGuard, IoResultExt, durable};
use crate::verify::verify_file;

/// A complete snapshot on disk. Its files are kept for as long as any clone of the handle exists.
#[derive(Clone)]
pub struct Snapshot {
    directory: Arc<DirectoryGuard>,
    pub(super) manifest: Arc<Manifest>,
    encoded: Bytes,
    corruption: CorruptionSignal,
}

/// A running checksum of a file that is read sequentially from the start.
#[derive(Default)]
pub struct ReadCheck {
    hasher: crc32fast::Hasher,
}

impl ReadCheck {
    /// Adds the next chunk to the checksum.
    pub fn add(&mut self, data: &[u8]) {
        self.hasher.update(data);
    }
}

impl Snapshot {
    /// Wraps a directory whose files and manifest are complete.
    pub(super) fn new(directory: DirectoryGuard, manifest: Manifest, encoded: Bytes) -> Snapshot {
        let corruption = CorruptionSignal::default();
        Snapshot { directory: Arc::new(directory), manifest: Arc::new(manifest), encoded, corruption }
    }

    /// Sets the signal through which corruption in this snapshot is reported.
    pub(crate) fn reporting(self, corruption: &CorruptionSignal) -> Snapshot {
        Snapshot { corruption: corruption.clone(), ..self }
    }

    pub(crate) fn set_kept(&self, kept: bool) {
        self.directory.set_kept(kept);
    }

    pub(crate) fn is_same(&self, other: &Snapshot) -> bool {
        Arc::ptr_eq(&self.directory, &other.directory)
    }

    /// Returns the encoded manifest, as expected by a [`SnapshotReceiver`](super::SnapshotReceiver).
    pub fn manifest_bytes(&self) -> Bytes {
        self.encoded.clone()
    }

    /// Returns the encoded position of the last log entry in the snapshot. It is empty if no entry was applied.
    pub fn applied(&self) -> &Bytes {
        &self.manifest.applied
    }

    /// Returns the snapshot's files, in the order in which they are transferred.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.manifest.files
    }

    /// Returns the total size of the snapshot's files, in bytes.
    pub fn length(&self) -> u64 {
        self.manifest.files.iter().map(|file| file.length).sum()
    }

    /// Returns the total size of the SST and blob files that the database has deleted but this snapshot still retains,
    /// in bytes.
    pub fn stale_bytes(&self) -> u64 {
        let metadata = self.files().iter().filter_map(|file| {
            let path = self.path(file);
            is_immutable(&path).then(|| fs::metadata(&path).ok()).flatten()
        });
        metadata.filter(|metadata| metadata.nlink() == 1).map(|metadata| metadata.len()).sum()
    }

    /// Returns the directory that holds the snapshot's files.
    pub fn directory(&self) -> &Path {
        &self.directory.path
    }

    /// Returns the path of a snapshot file. The caller must not modify the file.
    pub fn path(&self, file: &SnapshotFile) -> PathBuf {
        self.directory.path.join(&file.name)
    }

    /// Reads `length_max` bytes from a file, starting at `offset`. Returns fewer bytes if it reaches the end of the
    /// file.
    pub fn read(&self, file: &SnapshotFile, offset: u64, length_max: usize) -> Result<Bytes, SnapshotError> {
        let path = self.path(file);
        let rest = file.length.saturating_sub(offset);
        let length = usize::try_from(rest).unwrap_or(length_max).min(length_max);
        let mut chunk = BytesMut::zeroed(length);
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut chunk, offset));
        self.reported(read.at(&path).map_err(SnapshotError::from))?;
        Ok(chunk.freeze())
    }

    /// Verifies a file against its checksum in the manifest, after the whole file has been read. A mismatch is also
    /// reported as local corruption, because the snapshot shares its SST files with the live database.
    pub fn check(&self, file: &SnapshotFile, read: ReadCheck) -> Result<(), SnapshotError> {
        let got = read.hasher.finalize();
        if got == file.crc32 {
            return Ok(());
        }
        self.reported(Err(SnapshotError::Checksum { name: file.name.clone(), got, expected: file.crc32 }))
    }

    /// Verifies all files against their embedded checksums and the manifest, and reports any corruption. Blocks on disk
    /// I/O.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        self.reported(self.files().iter().try_for_each(|file| verify(self.directory(), file)))
    }

    fn reported<T>(&self, result: Result<T, SnapshotError>) -> Result<T, SnapshotError> {
        result.inspect_err(|error| {
            if error.is_corruption() {
                self.corruption.report(CorruptPart::Snapshot, error);
            }
        })
    }

    /// Creates the directory `target`, populates it with every snapshot file except the manifest, and syncs it to disk.
    /// Each file is either hard-linked or copied.
    pub(crate) fn link_into(&self, target: &Path) -> Result<(), SnapshotError> {
        fs::create_dir(target).at(target)?;
        for file in &self.manifest.files {
            let from = self.path(file);
            let to = target.join(&file.name);
            link_or_copy(&from, &to).at(&to)?;
        }
        Ok(durable::sync_directory(target).at(target)?)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Snapshot({}, {} files)", self.directory.path.display(), self.manifest.files.len())
    }
}

/// Hard-links the file if it is immutable, and copies it otherwise.
///
/// SST and blob files are immutable, so databases can share them. The other files are small and must be copied, because
/// an open database modifies them. Falls back to copying if a file cannot be linked, for example across file systems.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    if is_immutable(from) && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to)?;
    durable::sync_file(to)
}

/// Returns `true` for RocksDB table and blob files, which never change once written.
pub(crate) fn is_immutable(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst" || extension == "blob")
}

/// Verifies a snapshot file in `directory` against its embedded checksums and its manifest entry.
pub(super) fn verify(directory: &Path, file: &SnapshotFile) -> Result<(), SnapshotError> {
    file.compare(verify_file(&directory.join(&file.name))?)
}
