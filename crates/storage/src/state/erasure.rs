//! Removes deleted rows from a state store's files.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::column_family::Family;
use super::committed::Committed;
use super::database::Database;
use super::error::StateError;
use super::options::StateResources;
use crate::file::sealed::Seal;
use crate::file::{FileError, IoResultExt, durable, file_names};
use crate::snapshot::{Catalog, SnapshotError, is_immutable, space};

/// The file that holds the log index of the last erasure. It is in the database's directory and not in snapshots, so it
/// never describes files that came from another node.
const MARKER: &str = "ERASED";
const MARKER_SEAL: Seal = Seal { magic: b"DWELLERD" };
/// The number of table files of the last level that one step rewrites.
const STEP_FILES: usize = 4;

/// The reason why deleted rows may remain in a state store's files.
#[derive(Debug, thiserror::Error)]
pub enum FileErasureError {
    /// The database failed.
    #[error(transparent)]
    State(#[from] StateError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// The next step does not fit on the disk.
    #[error(transparent)]
    Space(#[from] SnapshotError),
    /// Compaction is paused.
    #[error("compaction is paused for lack of disk space; free some space")]
    Paused,
    /// A compaction ended without replacing this file.
    #[error("compaction did not rewrite {}; see the node's log", .0.display())]
    NotRewritten(PathBuf),
    /// A snapshot was installed in the meantime.
    #[error("the replica received a snapshot during the erasure")]
    Replaced,
}

/// The result of [`FileErasure::advance`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErasureStep {
    /// Some work was done.
    Advanced,
    /// An older view of the database, such as that of a backup, still reads the deleted rows.
    AwaitsReaders,
    /// Background compaction is rewriting blob files.
    AwaitsCompaction,
    /// The files that the database uses hold none of the deleted rows.
    Finished,
}

/// An inclusive range of keys. `None` leaves that side open.
struct KeyRange {
    family: Family,
    first: Option<Vec<u8>>,
    last: Option<Vec<u8>>,
}

enum Stage {
    Flush,
    Readers { sequence: u64 },
    Tables { ranges: VecDeque<KeyRange>, old: BTreeSet<PathBuf> },
    Blobs { old: BTreeSet<PathBuf> },
}

/// A task that rewrites a database without the rows that were deleted before its first step. It can run on any thread,
/// concurrently with commits. All methods block on disk I/O.
pub struct FileErasure {
    committed: Arc<Committed>,
    database: Arc<Database>,
    snapshots: Arc<Catalog>,
    stage: Stage,
    resources: StateResources,
}

impl FileErasure {
    pub(super) fn new(committed: Arc<Committed>, snapshots: Arc<Catalog>, resources: StateResources) -> FileErasure {
        let database = committed.read().database().clone();
        FileErasure { committed, database, snapshots, stage: Stage::Flush, resources }
    }

    /// Returns the index that was last [recorded](Self::record) for this database.
    pub fn recorded(&self) -> Option<u64> {
        let sealed = fs::read(self.database.directory().join(MARKER)).ok()?;
        let body = MARKER_SEAL.open(&sealed.into()).ok()?;
        <[u8; 8]>::try_from(&body[..]).ok().map(u64::from_be_bytes)
    }

    /// Durably records that the database and its snapshot hold nothing that was deleted up to log index `index`.
    pub fn record(&self, index: u64) -> Result<(), FileErasureError> {
        self.check_current()?;
        let path = self.database.directory().join(MARKER);
        Ok(durable::replace_file(&path, &MARKER_SEAL.close(&index.to_be_bytes())).at(&path)?)
    }

    /// Runs the next step, if it fits on the disk. The current snapshot retains the files that a step replaces.
    pub fn advance(&mut self) -> Result<ErasureStep, FileErasureError> {
        self.check_current()?;
        self.check_space()?;
        let database = &self.database;
        let corruption = self.resources.corruption();
        let reported = |error| StateError::reported(error, corruption);
        match &mut self.stage {
            Stage::Flush => {
                self.committed.write_out_to(database).map_err(reported)?;
                self.stage = Stage::Readers { sequence: database.sequence() };
                database.flush().map_err(reported)?;
            }
            Stage::Readers { sequence } => {
                if database.has_view_before(*sequence).map_err(reported)? {
                    return Ok(ErasureStep::AwaitsReaders);
                }
                let files = database.live_files().map_err(reported)?.into_iter();
                let old = files.filter(|path| path.extension().is_some_and(|it| it == "sst")).collect();
                self.stage = Stage::Tables { ranges: key_ranges(database).map_err(reported)?, old };
            }
            Stage::Tables { ranges, old } => match ranges.front() {
                Some(KeyRange { family, first, last }) => {
                    if !database.compact(*family, first.as_deref(), last.as_deref()) {
                        return Err(FileErasureError::Paused);
                    }
                    ranges.pop_front();
                }
                None => {
                    // The bindings discard a compaction's error, so check its effect instead.
                    database.flush().map_err(reported)?;
                    if let Some(path) = database.live_files().map_err(reported)?.iter().find(|it| old.contains(*it)) {
                        return Err(FileErasureError::NotRewritten(path.clone()));
                    }
                    self.stage = Stage::Blobs { old: database.blob_files_with_garbage().map_err(reported)? };
                }
            },
            Stage::Blobs { old } => {
                let is_finished = old.is_disjoint(&database.blob_files_with_garbage().map_err(reported)?);
                let mode = database.force_blob_collection(!is_finished).map_err(reported)?;
                return match is_finished {
                    true => Ok(ErasureStep::Finished),
                    false if mode.is_paused => Err(FileErasureError::Paused),
                    false => Ok(ErasureStep::AwaitsCompaction),
                };
            }
        }
        Ok(ErasureStep::Advanced)
    }

    /// Returns the table and blob files in the store's directory that belong to neither the database nor the current
    /// snapshot. They are unfinished, or are kept for a reader or a snapshot transfer.
    pub fn leftovers(&self) -> Result<BTreeSet<PathBuf>, FileErasureError> {
        self.check_current()?;
        let mut files = BTreeSet::new();
        if let Some(directory) = self.database.directory().parent() {
            find_data_files(directory, &mut files)?;
        }
        let mut used = BTreeSet::from_iter(self.database.live_files().map_err(StateError::from)?);
        if let Some(snapshot) = self.snapshots.current() {
            used.extend(snapshot.files().iter().map(|file| snapshot.path(file)));
        }
        Ok(&files - &used)
    }

    fn check_current(&self) -> Result<(), FileErasureError> {
        let is_current = Arc::ptr_eq(self.committed.read().database(), &self.database);
        if is_current { Ok(()) } else { Err(FileErasureError::Replaced) }
    }

    fn check_space(&self) -> Result<(), FileErasureError> {
        let options = self.resources.options();
        let mut output_bytes = 0_u64;
        for family in Family::ALL {
            let sizes = self.database.file_sizes(family).map_err(StateError::from)?;
            output_bytes = output_bytes.max(sizes.table_output_bytes(options) + sizes.blob_output_bytes(options));
        }
        let needed = output_bytes + self.resources.unflushed_bytes() + space::RESERVE_BYTES;
        Ok(space::check(self.database.directory(), needed)?)
    }
}

impl Drop for FileErasure {
    fn drop(&mut self) {
        if matches!(self.stage, Stage::Blobs { .. })
            && let Err(error) = self.database.force_blob_collection(false)
        {
            tracing::warn!(%error, "failed to stop rewriting blob files");
        }
    }
}

/// Divides all possible keys into ranges of a few files each.
fn key_ranges(database: &Database) -> Result<VecDeque<KeyRange>, rocksdb::Error> {
    let mut ranges = VecDeque::new();
    for family in Family::ALL {
        let mut first = None;
        for last in database.last_level_ends(family)?.into_iter().skip(STEP_FILES - 1).step_by(STEP_FILES) {
            let next = [&last[..], &[0]].concat();
            ranges.push_back(KeyRange { family, first: first.replace(next), last: Some(last) });
        }
        ranges.push_back(KeyRange { family, first, last: None });
    }
    Ok(ranges)
}

fn find_data_files(directory: &Path, found: &mut BTreeSet<PathBuf>) -> Result<(), FileError> {
    for path in file_names(directory).at(directory)?.into_iter().map(|name| directory.join(name)) {
        if is_immutable(&path) {
            found.insert(path);
        } else if path.is_dir() {
            find_data_files(&path, found)?;
        }
    }
    Ok(())
}
