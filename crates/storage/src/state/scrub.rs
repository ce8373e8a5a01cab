//! Incremental verification of the files of a running state store and of its snapshot.
//!
//! A scrub pins no files but the one it is reading, so compactions and new snapshots keep removing them. A failure therefore
//! counts only if the file is still in use after the failure.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::committed::Committed;
use super::error::StateError;
use crate::damage::{DamageSignal, DamagedPart};
use crate::snapshot::{Catalog, MANIFEST, SnapshotError, SnapshotFile};
use crate::verify::{FileVerifier, VerifyError, VerifyErrorKind};

/// One pass over the files that exist at its first step. It keeps the database open until it is dropped.
pub struct FileScrub {
    committed: Arc<Committed>,
    snapshots: Option<Arc<Catalog>>,
    /// Declared after the database, so that the database is closed first.
    damage: DamageSignal,
    /// `None` before the first step. The last file is verified first.
    pending: Option<Vec<PendingFile>>,
    verifier: Option<FileVerifier>,
    total_bytes: u64,
    finished_bytes: u64,
}

#[derive(Clone)]
struct PendingFile {
    path: PathBuf,
    length: u64,
    /// The manifest entry, for a file of the snapshot.
    listed: Option<SnapshotFile>,
}

/// A file that is in use and is corrupt or unreadable. The caller decides when to report it.
#[derive(Debug)]
pub struct ScrubFailure {
    /// The owner of the file. A file that the snapshot shares with the state counts as state.
    pub part: DamagedPart,
    /// The cause; see [`StateError::is_damage`].
    pub error: StateError,
}

impl From<StateError> for ScrubFailure {
    fn from(error: StateError) -> ScrubFailure {
        ScrubFailure { part: DamagedPart::State, error }
    }
}

impl FileScrub {
    pub(super) fn new(committed: Arc<Committed>, snapshots: Option<Arc<Catalog>>, damage: DamageSignal) -> FileScrub {
        FileScrub { committed, snapshots, damage, pending: None, verifier: None, total_bytes: 0, finished_bytes: 0 }
    }

    /// Returns the signal on which corruption of these files is to be reported.
    pub fn damage(&self) -> &DamageSignal {
        &self.damage
    }

    /// Returns `true` when no file is left.
    pub fn is_finished(&self) -> bool {
        self.pending.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns the bytes processed so far, including files that were removed meanwhile, and the bytes of the whole pass.
    pub fn progress(&self) -> (u64, u64) {
        let partial = self.verifier.as_ref().map_or(0, |verifier| verifier.summary().length);
        ((self.finished_bytes + partial).min(self.total_bytes), self.total_bytes)
    }

    /// Verifies up to about `bytes` of the next file, and returns the number of bytes verified. Blocks for the disk.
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
            let part = if file.listed.is_some() { DamagedPart::Snapshot } else { DamagedPart::State };
            if self.is_in_use(&file)? { Err(ScrubFailure { part, error: error.into() }) } else { Ok(0) }
        })
    }

    fn list(&self) -> Result<Vec<PendingFile>, StateError> {
        let mut candidates: Vec<_> = self.state_files()?.into_iter().map(|path| (path, None)).collect();
        if let Some(snapshot) = self.snapshots.as_deref().and_then(Catalog::current) {
            let encoded = snapshot.manifest_bytes();
            let manifest = SnapshotFile {
                name: MANIFEST.to_owned(),
                length: encoded.len() as u64,
                crc32: crc32fast::hash(&encoded),
            };
            let listed = snapshot.files().iter().cloned().chain([manifest]);
            candidates.extend(listed.map(|file| (snapshot.path(&file), Some(file))));
        }
        let (mut files, mut inodes) = (Vec::new(), BTreeSet::new());
        for (path, listed) in candidates {
            // Hard links are read once. A missing file stays in the list, and fails when it is opened.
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
    /// Continues with the verifier in `slot`, or opens one. Leaves it there only if more of the file remains to be verified.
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

/// Returns the manifest named by RocksDB's `CURRENT` file, which RocksDB replaces atomically.
fn current_manifest(directory: &Path) -> Result<PathBuf, VerifyError> {
    let path = directory.join("CURRENT");
    let failed = |kind| VerifyError { path: path.clone(), kind };
    let contents = fs::read_to_string(&path).map_err(|error| failed(error.into()))?;
    let is_valid = |name: &&str| name.strip_prefix("MANIFEST-").is_some_and(|number| number.parse::<u64>().is_ok());
    let name = contents.strip_suffix('\n').filter(is_valid);
    Ok(directory.join(name.ok_or_else(|| failed(VerifyErrorKind::Corrupt { part: "manifest name", offset: 0 }))?))
}
