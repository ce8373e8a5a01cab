//! Backups: a snapshot stored in its own directory, outside the cluster.
//!
//! - `snapshot/`: the files of the snapshot, and `MANIFEST`, which lists their lengths and checksums.
//! - `namespaces/NAME/`: a nested backup, with the same layout, of each namespace other than `default`.
//! - `BACKUP`: the origin and log position of the backup, the length and checksum of `MANIFEST`, and the list of
//!   namespaces.
//!
//! `BACKUP` is written last, so a directory without it holds an interrupted backup and cannot be restored.

mod error;
mod manifest;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use self::error::{BACKUP, NAMESPACES, SNAPSHOT};
use self::manifest::BackupManifest;
use crate::file::{IoResultExt, durable, read_optional};
use crate::snapshot::{self, Snapshot, SnapshotFile, SnapshotReceiver};
pub use error::BackupError;
pub use manifest::{BackupDescription, BackupMember, BackupNamespace};

/// A completed backup. The contents of its data files are not checked until [`Backup::verify`] is called.
#[derive(Debug)]
pub struct Backup {
    description: BackupDescription,
    snapshot: Snapshot,
    namespaces: Vec<(BackupNamespace, Backup)>,
}

/// The directory of a backup in progress. Namespace backups are written first, and the top-level backup last.
#[derive(Debug)]
pub struct BackupFolder {
    directory: PathBuf,
}

/// A writer that writes backup files one chunk at a time. If it is dropped before the backup is finished, it removes
/// the files.
pub struct BackupWriter {
    directory: PathBuf,
    description: BackupDescription,
    manifest: Bytes,
    receiver: SnapshotReceiver,
}

impl BackupFolder {
    /// Prepares `directory` for a new backup. If the directory already exists, it must be empty.
    pub fn create(directory: &Path) -> Result<BackupFolder, BackupError> {
        fs::create_dir_all(directory).at(directory)?;
        if fs::read_dir(directory).at(directory)?.next().is_some() {
            return Err(BackupError::NotEmpty { directory: directory.to_path_buf() });
        }
        Ok(BackupFolder { directory: directory.to_path_buf() })
    }

    /// Creates the subdirectory for the backup of a namespace.
    pub fn namespace(&self, name: &str) -> Result<BackupFolder, BackupError> {
        BackupFolder::create(&namespace_directory(&self.directory, name)?)
    }

    /// Removes the subdirectory of a namespace.
    pub fn discard(&self, name: &str) -> Result<(), BackupError> {
        let (folder, all) = (namespace_directory(&self.directory, name)?, self.directory.join(NAMESPACES));
        durable::remove_directory(&folder).at(&folder)?;
        Ok(durable::sync_directory(&all).at(&all)?)
    }

    /// Starts backing up the snapshot described by `manifest` into this directory.
    pub fn begin(&self, description: BackupDescription, manifest: Bytes) -> Result<BackupWriter, BackupError> {
        let receiver = SnapshotReceiver::new(&self.directory, manifest.clone())?;
        Ok(BackupWriter { directory: self.directory.clone(), description, manifest, receiver })
    }
}

impl BackupWriter {
    /// Writes a chunk of a file.
    pub fn write(&mut self, file: &str, offset: u64, data: &[u8]) -> Result<(), BackupError> {
        Ok(self.receiver.write(file, offset, data)?)
    }

    /// Marks the backup as complete after every file has been read back, verified and synced.
    pub fn finish(self) -> Result<Backup, BackupError> {
        self.finish_with(Vec::new())
    }

    /// Finishes the backup as `finish` does, and also lists `namespaces` in the `BACKUP` file. The backups of those
    /// namespaces must already be complete.
    pub fn finish_with(self, namespaces: Vec<BackupNamespace>) -> Result<Backup, BackupError> {
        let BackupWriter { directory, description, manifest, receiver } = self;
        receiver.finish()?.move_to(&directory.join(SNAPSHOT))?;
        durable::sync_directory(&directory).at(&directory)?;
        let files = SnapshotFile::for_manifest(&manifest);
        let own = BackupManifest { description: Some(description), files: Some(files), namespaces };
        let path = directory.join(BACKUP);
        durable::replace_file(&path, &own.encode()).at(&path)?;
        if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            durable::sync_directory(parent).at(parent)?;
        }
        Backup::open(&directory)
    }
}

impl Backup {
    /// Opens a backup, including the per-namespace backups that it contains.
    ///
    /// Checks the `BACKUP` file, the snapshot manifest and the length of every file, and rejects unlisted files. The
    /// contents of the data files are not read.
    pub fn open(directory: &Path) -> Result<Backup, BackupError> {
        let (mut backup, listed) = Backup::open_own(directory)?;
        for namespace in listed {
            let folder = namespace_directory(directory, &namespace.name)?;
            let (part, _) = Backup::open_own(&folder).map_err(BackupError::within(&namespace.name))?;
            if part.description.backup_id != namespace.backup_id {
                return Err(BackupError::Stray { path: folder });
            }
            backup.namespaces.push((namespace, part));
        }
        let all = directory.join(NAMESPACES);
        if all.exists() {
            check_for_strays(&all, |found| backup.namespaces.iter().any(|(namespace, _)| found == &*namespace.name))?;
        }
        Ok(backup)
    }

    /// Opens the backup in `directory` and lists the namespace backups that it contains, without opening them.
    fn open_own(directory: &Path) -> Result<(Backup, Vec<BackupNamespace>), BackupError> {
        let path = directory.join(BACKUP);
        let Some(encoded) = read_optional(&path).at(&path)? else {
            return Err(BackupError::Incomplete { directory: directory.to_path_buf() });
        };
        let own = BackupManifest::decode(&encoded)?;
        let description = own.description.ok_or(BackupError::Missing("description"))?;
        let files = own.files.ok_or(BackupError::Missing("files"))?;
        let snapshot_directory = directory.join(SNAPSHOT);
        // Ignore the stored file name, because the name of the snapshot manifest is fixed.
        let files = SnapshotFile { name: snapshot::MANIFEST.to_owned(), ..files };
        snapshot::verify(&snapshot_directory, &files)?;
        let snapshot = snapshot::load_complete(&snapshot_directory)?;
        check_for_strays(&snapshot_directory, |found| {
            found == snapshot::MANIFEST || snapshot.files().iter().any(|file| found == &*file.name)
        })?;
        Ok((Backup { description, snapshot, namespaces: Vec::new() }, own.namespaces))
    }

    /// Verifies every file, including those of the nested namespace backups. An error names the first corrupt file.
    pub fn verify(&self) -> Result<(), BackupError> {
        self.verify_own()?;
        for (namespace, part) in &self.namespaces {
            part.verify().map_err(BackupError::within(&namespace.name))?;
        }
        Ok(())
    }

    /// Verifies the files of this backup, excluding the nested namespace backups.
    pub fn verify_own(&self) -> Result<(), BackupError> {
        Ok(self.snapshot.files().iter().try_for_each(|file| snapshot::verify(self.snapshot.directory(), file))?)
    }

    /// Returns the backup's metadata, such as its source cluster and log position.
    pub fn description(&self) -> &BackupDescription {
        &self.description
    }

    /// Returns the snapshot stored in the backup.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the nested backups, one for each namespace other than `default`.
    pub fn namespaces(&self) -> &[(BackupNamespace, Backup)] {
        &self.namespaces
    }
}

/// Returns a namespace's subdirectory. `name` is untrusted input from a server or a file, so it is checked for path
/// traversal.
fn namespace_directory(backup: &Path, name: &str) -> Result<PathBuf, BackupError> {
    if Path::new(name).file_name() != Some(OsStr::new(name)) {
        return Err(BackupError::Name(name.to_owned()));
    }
    Ok(backup.join(NAMESPACES).join(name))
}

fn check_for_strays(directory: &Path, is_known: impl Fn(&OsStr) -> bool) -> Result<(), BackupError> {
    for entry in fs::read_dir(directory).at(directory)? {
        let entry = entry.at(directory)?;
        if !is_known(&entry.file_name()) {
            return Err(BackupError::Stray { path: entry.path() });
        }
    }
    Ok(())
}
