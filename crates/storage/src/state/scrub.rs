//! Scrubbing: incremental checksum verification of an open state store and its snapshot.
//!
//! A scrub holds only one file open at a time, so a compaction or a new snapshot may delete a file before the scrub
//! reaches it. A verification failure is therefore reported only if the file is still in use.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::committed::Committed;
use super::error::StateError;
use crate::corruption::{CorruptPart, CorruptionSignal};
use crate::snapshot::{Catalog, SnapshotError, SnapshotFile};
use crate::verify::{FileVerifier, VerifyError, VerifyErrorKind};

/// One verification pass over a state store's files. The first call to `advance` determines the list of files. The
/// database stays open until the scrub is dropped.
pub struct FileScrub {
    committed: Arc<Committed>,
    snapshots: Option<Arc<Catalog>>,
    /// The corruption signal. Dropping it indicates that the scrub has closed its files, so this field must be declared
    /// after the database.
    corruption: CorruptionSignal,
    /// The stack of files left to verify, or `None` before the first call to `advance`.
    pending: Option<Vec<PendingFile>>,
    verifier: Option<FileVerifier>,
    total_bytes: u64,
    finished_bytes: u64,
}

#[derive(Clone)]
struct PendingFile {
    path: PathBuf,
    length: u64,
    /// The file's entry in the snapshot manifest, if the file belongs to the snapshot.
    listed: Option<SnapshotFile>,
}

/// An error indicating that a file in use is corrupt or unreadable. The caller decides when to report the corruption.
#[derive(Debug)]
pub struct ScrubFailure {
    /// The component that owns the file. A file shared by the snapshot and the database is attributed to the database.
    pub part: CorruptPart,
    /// The cause; see [`StateError::is_corruption`].
    pub error: StateError,
}

impl From<StateError> for ScrubFailure {
    fn from(error: StateError) -> ScrubFailure {
        ScrubFailure { part: CorruptPart::State, error }
    }
}

impl FileScrub {
    pub(super) fn new(
        committed: Arc<Committed>,
        snapshots: Option<Arc<Catalog>>,
        corruption: CorruptionSignal,
    ) -> FileScrub {
        FileScrub { committed, snapshots, corruption, pending: None, verifier: None, total_bytes: 0, finished_bytes: 0 }
    }

    /// Returns the signal that is used to report any corruption found by this scrub.
    pub fn corruption(&self) -> &CorruptionSignal {
        &self.corruption
    }

    /// Returns `true` if no files are left to verify.
    pub fn is_finished(&self) -> bool {
        self.pending.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns the number of bytes processed and the total number of bytes to scrub. Files that were deleted during the
    /// scrub count as processed.
    pub fn progress(&self) -> (u64, u64) {
        let partial = self.verifier.as_ref().map_or(0, |verifier| verifier.summary().length);
        ((self.finished_bytes + partial).min(self.total_bytes), self.total_bytes)
    }

    /// Verifies the next chunk of a file and returns its size. `bytes` is an approximate limit on that size. Blocks on
    /// disk I/O.
    pub fn advance(&mut self, bytes: u64) -> Result<u64, ScrubFailure> {
        let Some(pending) = &mut self.pending else {
            let files = self.list()?;
            self.total_bytes = files.iter().map(|file| file.length).sum();
            self.pending = Some(files);
            return Ok(0);
        };
        let Some(file) = pending.pop() else { return Ok(0) };
        let verified = file.advance(&mut self.verifier, bytes);
        if self.verifier.is_some() {
            pending.push(file.clone());
        } else {
            self.finished_bytes += file.length;
        }
        verified.or_else(|error| {
            let part = if file.listed.is_some() { CorruptPart::Snapshot } else { CorruptPart::State };
            if self.is_in_use(&file)? { Err(ScrubFailure { part, error: error.into() }) } else { Ok(0) }
        })
    }

    fn list(&self) -> Result<Vec<PendingFile>, StateError> {
        let mut candidates: Vec<_> = self.state_files()?.into_iter().map(|path| (path, None)).collect();
        if let Some(snapshot) = self.snapshots.as_deref().and_then(Catalog::current) {
            let manifest = SnapshotFile::for_manifest(&snapshot.manifest_bytes());
            let listed = snapshot.files().iter().cloned().chain([manifest]);
            candidates.extend(listed.map(|file| (snapshot.path(&file), Some(file))));
        }
        let mut files = Vec::new();
        let mut inodes = BTreeSet::new();
        for (path, listed) in candidates {
            // Verify hard-linked files only once. A missing file stays in the list, so that opening it reports the
            // error.
            let metadata = fs::metadata(&path).ok();
            if metadata.as_ref().is_none_or(|metadata| inodes.insert((metadata.dev(), metadata.ino()))) {
                files.push(PendingFile { path, length: metadata.map_or(0, |metadata| metadata.len()), listed });
            }
        }
        files.reverse();
        Ok(files)
    }

    fn state_files(&self) -> Result<Vec<PathBuf>, StateError> {
        let database = self.committed.read().database().clone();
        let mut files = database.live_files()?;
        files.push(current_manifest(database.directory()).map_err(SnapshotError::from)?);
        Ok(files)
    }

    fn is_in_use(&self, file: &PendingFile) -> Result<bool, StateError> {
        let Some(listed) = &file.listed else { return Ok(self.state_files()?.contains(&file.path)) };
        let current = self.snapshots.as_deref().and_then(Catalog::current);
        Ok(current.is_some_and(|snapshot| snapshot.path(listed) == file.path))
    }
}

impl PendingFile {
    /// Verifies the next chunk of the file, roughly `bytes` in size. `slot` holds the open verifier between calls, and
    /// is cleared at the end of the file.
    fn advance(&self, slot: &mut Option<FileVerifier>, bytes: u64) -> Result<u64, SnapshotError> {
        let mut verifier = slot.take().map_or_else(|| self.open(), Ok)?;
        let before = verifier.summary().length;
        let is_finished = verifier.advance(bytes)?;
        let summary = verifier.summary();
        if !is_finished {
            *slot = Some(verifier);
        } else if let Some(listed) = &self.listed {
            listed.compare(summary)?;
        }
        Ok(summary.length - before)
    }

    fn open(&self) -> Result<FileVerifier, VerifyError> {
        let mut verifier = FileVerifier::open(&self.path)?;
        verifier.evict_page_cache();
        if self.listed.is_none() {
            verifier.allow_appends();
        }
        Ok(verifier)
    }
}

/// Returns the path of the active RocksDB manifest. The name is read from the `CURRENT` file, which RocksDB replaces
/// atomically.
fn current_manifest(directory: &Path) -> Result<PathBuf, VerifyError> {
    let path = directory.join("CURRENT");
    let failed = |kind| VerifyError { path: path.clone(), kind };
    let contents = fs::read_to_string(&path).map_err(|error| failed(error.into()))?;
    let is_valid = |name: &&str| name.strip_prefix("MANIFEST-").is_some_and(|number| number.parse::<u64>().is_ok());
    let name = contents.strip_suffix('\n').filter(is_valid);
    Ok(directory.join(name.ok_or_else(|| failed(VerifyErrorKind::Corrupt { part: "manifest name", offset: 0 }))?))
}
