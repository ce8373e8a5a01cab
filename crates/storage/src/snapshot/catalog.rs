//! Manages a Raft group's current snapshot and the staging directories for new snapshots.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use parking_lot::Mutex;

use super::error::SnapshotError;
use super::handle::Snapshot;
use super::manifest::{MANIFEST, Manifest};
use super::receiver::RECEIVING_PREFIX;
use crate::corruption::CorruptionSignal;
use crate::file::{DirectoryGuard, IoResultExt, durable};

/// The name prefix for directories that hold incomplete snapshots.
const STAGING_PREFIX: &str = "staging-";

/// The snapshots of a group. Each is stored in a subdirectory named after a monotonically increasing ID.
pub(crate) struct Catalog {
    root: PathBuf,
    corruption: CorruptionSignal,
    state: Mutex<CatalogState>,
}

struct CatalogState {
    last_id: u64,
    current: Option<(u64, Snapshot)>,
}

/// The directory of a snapshot that is being built. The directory is removed on drop unless the snapshot was completed.
pub(crate) struct Staging {
    pub id: u64,
    pub directory: DirectoryGuard,
}

impl Catalog {
    /// Opens the snapshot directory, and removes all snapshots except the newest complete one.
    pub fn open(root: &Path, corruption: &CorruptionSignal) -> Result<Catalog, SnapshotError> {
        fs::create_dir_all(root).at(root)?;
        let mut ids = Vec::new();
        for entry in fs::read_dir(root).at(root)? {
            let entry = entry.at(root)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Ok(id) = name.parse::<u64>() {
                ids.push(id);
            } else if name.starts_with(STAGING_PREFIX) || name.starts_with(RECEIVING_PREFIX) {
                durable::remove_directory(&entry.path()).at(&entry.path())?;
            }
        }
        ids.sort_unstable();
        let newest = ids.pop();
        for id in ids {
            let path = snapshot_path(root, id);
            durable::remove_directory(&path).at(&path)?;
        }
        let current = newest.and_then(|id| load(root, id));
        let current = current.map(|(id, snapshot)| (id, snapshot.reporting(corruption)));
        Ok(Catalog {
            root: root.to_path_buf(),
            corruption: corruption.clone(),
            state: Mutex::new(CatalogState { last_id: newest.unwrap_or(0), current }),
        })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn current(&self) -> Option<Snapshot> {
        self.state.lock().current.as_ref().map(|(_, snapshot)| snapshot.clone())
    }

    /// Returns whether `snapshot` is the group's current snapshot. Returns `false` if it has been replaced, or was
    /// received but not installed.
    pub fn is_current(&self, snapshot: &Snapshot) -> bool {
        self.current().is_some_and(|current| current.is_same(snapshot))
    }

    /// Returns the current snapshot if it is newer than the snapshot being built in `staging`.
    pub(crate) fn newer_than(&self, staging: &Staging) -> Option<Snapshot> {
        self.state.lock().current.as_ref().filter(|(id, _)| *id > staging.id).map(|(_, snapshot)| snapshot.clone())
    }

    /// Reserves an ID and a staging directory for the next snapshot. A snapshot that is staged later counts as newer,
    /// regardless of when it is completed.
    pub(crate) fn stage(&self) -> Staging {
        let mut state = self.state.lock();
        state.last_id += 1;
        Staging {
            id: state.last_id,
            directory: DirectoryGuard::temporary(self.root.join(format!("{STAGING_PREFIX}{}", state.last_id))),
        }
    }

    /// Writes the manifest of a staged snapshot, and durably marks the snapshot as current. If a newer snapshot was
    /// completed in the meantime, it stays current instead. In that case, the staged snapshot is deleted once it is no
    /// longer in use.
    pub(crate) fn publish(&self, staging: &Staging, manifest: Manifest) -> Result<Snapshot, SnapshotError> {
        let encoded = manifest.encode();
        let manifest_path = staging.directory.path.join(MANIFEST);
        durable::replace_file(&manifest_path, &encoded).at(&manifest_path)?;
        let path = snapshot_path(&self.root, staging.id);
        fs::rename(&staging.directory.path, &path).at(&path)?;
        let snapshot = Snapshot::new(DirectoryGuard::temporary(path), manifest, encoded).reporting(&self.corruption);
        durable::sync_directory(&self.root).at(&self.root)?;
        let mut state = self.state.lock();
        if state.current.as_ref().is_some_and(|(current, _)| *current > staging.id) {
            return Ok(snapshot);
        }
        snapshot.set_kept(true);
        let replaced = state.current.replace((staging.id, snapshot.clone()));
        drop(state);
        if let Some((_, replaced)) = replaced {
            replaced.set_kept(false);
        }
        Ok(snapshot)
    }

    /// Makes a received snapshot the current one.
    pub fn keep(&self, received: &Snapshot) -> Result<Snapshot, SnapshotError> {
        if self.is_current(received) {
            return Ok(received.clone());
        }
        let staging = self.stage();
        received.link_into(&staging.directory.path)?;
        self.publish(&staging, Manifest::clone(&received.manifest))
    }
}

fn snapshot_path(root: &Path, id: u64) -> PathBuf {
    root.join(id.to_string())
}

/// Loads the snapshot with this ID, if its manifest and file lengths are valid.
///
/// A corrupt snapshot can be treated as missing. As long as the state store is intact, only lagging nodes need a
/// snapshot, and a new snapshot can be built for them. The corrupt files are kept for inspection until a later startup
/// finds a newer snapshot.
fn load(root: &Path, id: u64) -> Option<(u64, Snapshot)> {
    let path = snapshot_path(root, id);
    match load_complete(&path) {
        Ok(snapshot) => Some((id, snapshot)),
        Err(error) => {
            tracing::warn!(directory = %path.display(), %error, "ignoring an invalid snapshot");
            None
        }
    }
}

fn load_complete(path: &Path) -> Result<Snapshot, SnapshotError> {
    let manifest_path = path.join(MANIFEST);
    let encoded = Bytes::from(fs::read(&manifest_path).at(&manifest_path)?);
    let manifest = Manifest::decode(&encoded)?;
    for file in &manifest.files {
        let file_path = path.join(&file.name);
        let got = fs::metadata(&file_path).at(&file_path)?.len();
        if got != file.length {
            return Err(SnapshotError::Length { name: file.name.clone(), got, expected: file.length });
        }
    }
    Ok(Snapshot::new(DirectoryGuard::kept(path), manifest, encoded))
}
