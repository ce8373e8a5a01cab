//! Backups: a snapshot in a folder of its own, outside of every node, with a description that is written last.
//!
//! - `snapshot/`: the files of a snapshot, and `MANIFEST`, their list with lengths and checksums.
//! - `namespaces/NAME/`: a backup of each namespace besides `default`, if there are any, in the same form.
//! - `BACKUP`: where it comes from and what it covers, with length and checksum of that list, and which namespaces there are.
//!
//! A folder without `BACKUP` is no backup, but what an interrupted one left behind.

mod manifest;

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

pub use manifest::{BackupDescription, BackupMember, BackupNamespace};

use crate::durable;
use crate::sealed::SealError;
use crate::snapshot::{self, Snapshot, SnapshotError, SnapshotFile, SnapshotReceiver};
use manifest::BackupManifest;

/// Name of the file that makes a folder a backup.
const BACKUP: &str = "BACKUP";
const SNAPSHOT: &str = "snapshot";
const NAMESPACES: &str = "namespaces";

/// Why a backup could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file system refused.
    #[error("{}: {source}", path.display())]
    Io {
        /// What it was about.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Something else would be lost, or mixed up with it.
    #[error("{} is not empty", directory.display())]
    NotEmpty {
        /// Where the backup was to go.
        directory: PathBuf,
    },
    /// It was never completed, or is something else.
    #[error("{} has no file {BACKUP}: it is no backup, or one that was not completed", directory.display())]
    Incomplete {
        /// The folder.
        directory: PathBuf,
    },
    /// Its own file is damaged, or of another version.
    #[error("{BACKUP}: {0}")]
    Seal(#[from] SealError),
    /// Its own file is whole, and does not decode.
    #[error("{BACKUP} does not decode: {0}")]
    Decode(#[from] prost::DecodeError),
    /// Its own file lacks something.
    #[error("{BACKUP} says nothing of `{0}`")]
    Missing(&'static str),
    /// A file of the snapshot is damaged, missing, or not what it should be.
    #[error("{SNAPSHOT}: {0}")]
    Snapshot(#[from] SnapshotError),
    /// Two backups were mixed, or something was put there.
    #[error("{} is no part of the backup", path.display())]
    Stray {
        /// The file.
        path: PathBuf,
    },
    /// The folder of a namespace is damaged, or missing.
    #[error("{NAMESPACES}/{name}: {source}")]
    Namespace {
        /// Which one.
        name: String,
        /// What is wrong with it.
        source: Box<BackupError>,
    },
    /// Its folder would be somewhere else.
    #[error("{0:?} is no name of a namespace")]
    Name(String),
}

impl BackupError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
        let path = path.to_path_buf();
        move |source| BackupError::Io { path, source }
    }

    fn within(name: &str) -> impl FnOnce(BackupError) -> BackupError {
        move |source| BackupError::Namespace { name: name.to_owned(), source: Box::new(source) }
    }
}

/// A backup that is complete by its own word. Only [`Backup::verify`] reads all of it.
#[derive(Debug)]
pub struct Backup {
    description: BackupDescription,
    snapshot: Snapshot,
    namespaces: Vec<(BackupNamespace, Backup)>,
}

/// The folder of a backup in the making. The namespaces are written into it first, and the backup itself last.
#[derive(Debug)]
pub struct BackupFolder {
    directory: PathBuf,
}

/// A backup in the making, file by file, chunk by chunk. Dropped unfinished, it leaves its folder as it was.
pub struct BackupWriter {
    directory: PathBuf,
    description: BackupDescription,
    manifest: Bytes,
    receiver: SnapshotReceiver,
}

impl BackupFolder {
    /// Takes a folder that is empty or not there.
    pub fn create(directory: &Path) -> Result<BackupFolder, BackupError> {
        fs::create_dir_all(directory).map_err(BackupError::io(directory))?;
        if fs::read_dir(directory).map_err(BackupError::io(directory))?.next().is_some() {
            return Err(BackupError::NotEmpty { directory: directory.to_path_buf() });
        }
        Ok(BackupFolder { directory: directory.to_path_buf() })
    }

    /// Makes the folder of a namespace in it.
    pub fn namespace(&self, name: &str) -> Result<BackupFolder, BackupError> {
        BackupFolder::create(&folder_of(&self.directory, name)?)
    }

    /// Removes that again.
    pub fn discard(&self, name: &str) -> Result<(), BackupError> {
        let (folder, all) = (folder_of(&self.directory, name)?, self.directory.join(NAMESPACES));
        durable::remove_directory(&folder).map_err(BackupError::io(&folder))?;
        durable::sync_directory(&all).map_err(BackupError::io(&all))
    }

    /// Begins the backup itself, of a snapshot with this manifest.
    pub fn begin(&self, description: BackupDescription, manifest: Bytes) -> Result<BackupWriter, BackupError> {
        let receiver = SnapshotReceiver::new(&self.directory, manifest.clone())?;
        Ok(BackupWriter { directory: self.directory.clone(), description, manifest, receiver })
    }
}

impl BackupWriter {
    /// Begins a backup in a folder that is empty or not there, of a snapshot with this manifest.
    pub fn create(
        directory: &Path,
        description: BackupDescription,
        manifest: Bytes,
    ) -> Result<BackupWriter, BackupError> {
        BackupFolder::create(directory)?.begin(description, manifest)
    }

    /// Writes a chunk of a file.
    pub fn write(&mut self, file: &str, offset: u64, data: &[u8]) -> Result<(), BackupError> {
        Ok(self.receiver.write(file, offset, data)?)
    }

    /// Reads every file again, checks it, makes all of it durable, and only then makes it a backup.
    pub fn finish(self) -> Result<Backup, BackupError> {
        self.finish_with(Vec::new())
    }

    /// The same, with the namespaces whose backups are finished in its folder.
    pub fn finish_with(self, namespaces: Vec<BackupNamespace>) -> Result<Backup, BackupError> {
        let BackupWriter { directory, description, manifest, receiver } = self;
        receiver.finish()?.move_to(&directory.join(SNAPSHOT))?;
        durable::sync_directory(&directory).map_err(BackupError::io(&directory))?;
        let files = SnapshotFile {
            name: snapshot::MANIFEST.to_owned(),
            length: manifest.len() as u64,
            crc32: crc32fast::hash(&manifest),
        };
        let own = BackupManifest { description: Some(description), files: Some(files), namespaces };
        let path = directory.join(BACKUP);
        durable::replace_file(&path, &own.encode()).map_err(BackupError::io(&path))?;
        if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            durable::sync_directory(parent).map_err(BackupError::io(parent))?;
        }
        Backup::open(&directory)
    }
}

impl Backup {
    /// Opens a backup. Its own file, the list of files, and their lengths are checked, and that there are no others; their
    /// contents are not. So it is with each of its namespaces.
    pub fn open(directory: &Path) -> Result<Backup, BackupError> {
        let (mut backup, listed) = Backup::open_own(directory)?;
        for namespace in listed {
            let folder = folder_of(directory, &namespace.name)?;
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

    /// Without the namespaces that it lists.
    fn open_own(directory: &Path) -> Result<(Backup, Vec<BackupNamespace>), BackupError> {
        let path = directory.join(BACKUP);
        let encoded = match fs::read(&path) {
            Ok(encoded) => Bytes::from(encoded),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(BackupError::Incomplete { directory: directory.to_path_buf() });
            }
            Err(source) => return Err(BackupError::Io { path, source }),
        };
        let own = BackupManifest::decode(&encoded)?;
        let description = own.description.ok_or(BackupError::Missing("description"))?;
        let files = own.files.ok_or(BackupError::Missing("files"))?;
        let snapshot_directory = directory.join(SNAPSHOT);
        // Whatever name it says: there is one such list.
        let files = SnapshotFile { name: snapshot::MANIFEST.to_owned(), ..files };
        snapshot::verify(&snapshot_directory, &files)?;
        let snapshot = snapshot::load_complete(&snapshot_directory)?;
        check_for_strays(&snapshot_directory, |found| {
            found == snapshot::MANIFEST || snapshot.files().iter().any(|file| found == &*file.name)
        })?;
        Ok((Backup { description, snapshot, namespaces: Vec::new() }, own.namespaces))
    }

    /// Reads every file, and fails with the name of the first that is not as it was written.
    pub fn verify(&self) -> Result<(), BackupError> {
        self.verify_own()?;
        for (namespace, part) in &self.namespaces {
            part.verify().map_err(BackupError::within(&namespace.name))?;
        }
        Ok(())
    }

    /// The same without its other namespaces.
    pub fn verify_own(&self) -> Result<(), BackupError> {
        Ok(self.snapshot.files().iter().try_for_each(|file| snapshot::verify(self.snapshot.directory(), file))?)
    }

    /// Where it comes from, and what it covers.
    pub fn description(&self) -> &BackupDescription {
        &self.description
    }

    /// The files, and the record of what was applied.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The other namespaces that it has, each a backup of its own.
    pub fn namespaces(&self) -> &[(BackupNamespace, Backup)] {
        &self.namespaces
    }
}

/// The name comes from a server, or from a file.
fn folder_of(backup: &Path, name: &str) -> Result<PathBuf, BackupError> {
    if Path::new(name).file_name() != Some(OsStr::new(name)) {
        return Err(BackupError::Name(name.to_owned()));
    }
    Ok(backup.join(NAMESPACES).join(name))
}

fn check_for_strays(directory: &Path, is_known: impl Fn(&OsStr) -> bool) -> Result<(), BackupError> {
    for entry in fs::read_dir(directory).map_err(BackupError::io(directory))? {
        let entry = entry.map_err(BackupError::io(directory))?;
        if !is_known(&entry.file_name()) {
            return Err(BackupError::Stray { path: entry.path() });
        }
    }
    Ok(())
}
