//! The layout of a data directory, including its small metadata files.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use dwell_machine::UnsupportedFormat;

use super::replicas::ReplicaDirectories;
use crate::corruption::{self, Corruption, CorruptionSignal};
use crate::file::sealed::{Seal, SealError};
use crate::file::{FileError, IoResultExt, durable, file_names, read_optional};
use crate::log::has_witnessed_writes;

const CLUSTER_SEAL: Seal = Seal { magic: b"DWELLCLU" };
const CLOCK_SEAL: Seal = Seal { magic: b"DWELLCLK" };
const NODE_SEAL: Seal = Seal { magic: b"DWELLNOD" };
const FORMAT_SEAL: Seal = Seal { magic: b"DWELLFMT" };
const LOGOUTS_SEAL: Seal = Seal { magic: b"DWELLOUT" };
const CLUSTER: &str = "CLUSTER";
const NODE: &str = "NODE";
const FORMAT: &str = "FORMAT";
const CLOCK: &str = "CLOCK";
const LOGOUTS: &str = "LOGOUTS";
const WITNESS: &str = "WITNESS";
pub(super) const LOCK: &str = "LOCK";
const QUARANTINE_PREFIX: &str = "damaged-";
const LOG: &str = "log";
pub(super) const GROUPS: &str = "groups";
const VOTES: &str = "votes";
const ROOT_UID: u32 = 0;

/// The directory that holds a node's persistent data.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    pub(super) root: PathBuf,
}

impl DataDirectory {
    /// Creates a handle to the data directory at `root`, which need not exist.
    pub fn new(root: &Path) -> DataDirectory {
        DataDirectory { root: root.to_path_buf() }
    }

    /// Returns the Raft log directory.
    pub fn log(&self) -> PathBuf {
        self.root.join(LOG)
    }

    /// Returns the parent directory of all replicas, which has one subdirectory per Raft group.
    pub fn groups(&self) -> PathBuf {
        self.root.join(GROUPS)
    }

    /// Returns the directory for backup copies of the Raft votes, which is separate from the log directory.
    pub fn votes(&self) -> PathBuf {
        self.root.join(VOTES)
    }

    /// Returns the reason why a node that supports the formats up to `newest_format` must not use this directory, if
    /// any. Modifies nothing.
    ///
    /// Missing and corrupt files are ignored, because the log and each state store check their own format as well.
    pub fn unsupported_format(&self, newest_format: u32) -> Result<Option<UnsupportedFormat>, FileError> {
        for (name, seal) in [(NODE, &NODE_SEAL), (CLUSTER, &CLUSTER_SEAL)] {
            let path = self.root.join(name);
            if let Some(sealed) = read_optional(&path).at(&path)?
                && let Err(SealError::Unsupported(unsupported)) = seal.open(&sealed)
            {
                return Ok(Some(unsupported));
            }
        }
        let adopted = self.read_id(FORMAT, &FORMAT_SEAL)?.and_then(|format| u32::try_from(format).ok());
        Ok(adopted.and_then(|format| UnsupportedFormat::check(format, newest_format).err()))
    }

    /// Durably records that the data has adopted a newer format than the one in which it was created.
    pub fn write_adopted_format(&self, format: u32) -> Result<(), FileError> {
        self.write_id(FORMAT, &FORMAT_SEAL, format.into())
    }

    /// Returns the ID of the cluster that the data belongs to, or `None` if the ID file is missing or corrupt. The ID
    /// is also stored in the replicated state.
    pub fn cluster_id(&self) -> Result<Option<u64>, FileError> {
        self.read_id(CLUSTER, &CLUSTER_SEAL)
    }

    /// Stores the cluster ID durably.
    pub fn write_cluster_id(&self, id: u64) -> Result<(), FileError> {
        self.write_id(CLUSTER, &CLUSTER_SEAL, id)
    }

    /// Returns the ID of the node that the data belongs to, or `None` if the ID file is missing or corrupt.
    pub fn node_id(&self) -> Result<Option<u64>, FileError> {
        self.read_id(NODE, &NODE_SEAL)
    }

    /// Stores the node ID durably.
    pub fn write_node_id(&self, id: u64) -> Result<(), FileError> {
        self.write_id(NODE, &NODE_SEAL, id)
    }

    /// Returns the clock checkpoint saved by the previous process, or `None` if it is missing or unreadable.
    pub fn clock_checkpoint(&self) -> Option<Bytes> {
        let sealed = Bytes::from(fs::read(self.root.join(CLOCK)).ok()?);
        CLOCK_SEAL.open(&sealed).ok()
    }

    /// Saves a clock checkpoint for use after a process restart. The file is not synced, because the checkpoint is
    /// invalid after a reboot anyway.
    pub fn write_clock_checkpoint(&self, checkpoint: &[u8]) -> io::Result<()> {
        let path = self.root.join(CLOCK);
        let new = path.with_extension("tmp");
        fs::write(&new, CLOCK_SEAL.close(checkpoint))?;
        fs::rename(&new, &path)
    }

    /// Returns the IDs of the console sessions whose logout was not yet committed when the node stopped.
    pub fn pending_logouts(&self) -> Result<BTreeSet<String>, FileError> {
        let path = self.root.join(LOGOUTS);
        let Some(sealed) = read_optional(&path).at(&path)? else { return Ok(BTreeSet::new()) };
        let body = LOGOUTS_SEAL.open(&sealed).map_err(io::Error::other).at(&path)?;
        Ok(String::from_utf8_lossy(&body).lines().map(str::to_owned).collect())
    }

    /// Replaces the [pending logouts](Self::pending_logouts) durably.
    pub fn write_pending_logouts(&self, ids: &BTreeSet<String>) -> Result<(), FileError> {
        if ids.is_empty() {
            return self.remove(LOGOUTS);
        }
        let path = self.root.join(LOGOUTS);
        let lines = Vec::from_iter(ids.iter().map(String::as_str)).join("\n");
        durable::replace_file(&path, &LOGOUTS_SEAL.close(lines.as_bytes())).at(&path)
    }

    /// Returns the paths of the two witness files, which record the ID of the Raft log and its last acknowledged write
    /// batch.
    pub fn witness(&self) -> [PathBuf; 2] {
        [self.root.join(WITNESS), self.votes().join(WITNESS)]
    }

    /// Returns the directories of the replicas.
    pub fn replicas(&self) -> ReplicaDirectories {
        ReplicaDirectories::new(self.groups())
    }

    /// Creates the directory if needed and takes an exclusive lock on it. The lock is held until the returned file is
    /// dropped.
    pub fn lock(&self) -> Result<fs::File, FileError> {
        let lock = || {
            durable::create_directory(&self.root)?;
            let file = fs::File::create(self.root.join(LOCK))?;
            match file.try_lock() {
                Ok(()) => Ok(file),
                Err(fs::TryLockError::WouldBlock) => {
                    Err(io::Error::other("another process is using this data directory; stop it first"))
                }
                Err(fs::TryLockError::Error(error)) => Err(error),
            }
        };
        lock().at(&self.root)
    }

    /// Fails if this process runs as root and another user owns the directory, or the nearest ancestor that exists. A
    /// server that runs as that user could not open the files that this process creates.
    pub fn check_owner(&self) -> Result<(), FileError> {
        let Some(metadata) = self.root.ancestors().find_map(|path| fs::metadata(path).ok()) else { return Ok(()) };
        check_user(rustix::process::geteuid().as_raw(), metadata.uid()).at(&self.root)
    }

    /// Returns whether the directory is missing, or has never held a cluster's data.
    pub fn is_blank(&self) -> Result<bool, FileError> {
        let has_cluster_id = self.root.join(CLUSTER).try_exists().at(&self.root)?;
        Ok(!has_cluster_id && !has_witnessed_writes(&self.witness()).at(&self.root)?)
    }

    /// Returns whether the log directory exists and is not empty.
    pub fn has_log(&self) -> Result<bool, FileError> {
        Ok(!file_names(&self.log()).at(&self.log())?.is_empty())
    }

    /// Returns a signal for reporting corruption in the Raft log. When corruption is reported, a marker file is written
    /// to the data directory.
    pub fn log_signal(&self) -> CorruptionSignal {
        let root = self.root.clone();
        CorruptionSignal::new(None, move |corruption| corruption::write_marker(&root, corruption))
    }

    /// Returns the stored corruption report for the Raft log, if any.
    pub fn corruption(&self) -> Result<Option<Corruption>, FileError> {
        corruption::read_marker(&self.root).at(&self.root)
    }

    /// Durably moves the Raft log to a new `damaged-N` directory, and removes the corruption marker file.
    /// The log must be closed. Returns the new location, or `None` if there was no log.
    pub fn quarantine_log(&self) -> Result<Option<PathBuf>, FileError> {
        let move_log = || {
            let target = durable::unused_path(&self.root, QUARANTINE_PREFIX)?;
            durable::create_directory(&target)?;
            if let Err(error) = fs::rename(self.log(), target.join(LOG)) {
                fs::remove_dir(&target)?;
                return Err(error);
            }
            durable::sync_directory(&target)?;
            durable::sync_directory(&self.root)?;
            Ok(target)
        };
        let target = self.has_log()?.then(move_log).transpose().at(&self.log())?;
        self.remove(corruption::MARKER)?;
        Ok(target)
    }

    fn read_id(&self, name: &str, seal: &Seal) -> Result<Option<u64>, FileError> {
        let path = self.root.join(name);
        let Some(sealed) = read_optional(&path).at(&path)? else { return Ok(None) };
        let id = seal.open(&sealed).ok().and_then(|body| <[u8; 8]>::try_from(&body[..]).ok());
        if id.is_none() {
            tracing::warn!(file = %path.display(), "ID file is corrupt; treating it as missing");
        }
        Ok(id.map(u64::from_be_bytes))
    }

    fn write_id(&self, name: &str, seal: &Seal, id: u64) -> Result<(), FileError> {
        let path = self.root.join(name);
        durable::replace_file(&path, &seal.close(&id.to_be_bytes())).at(&path)
    }

    /// Returns the directories of all quarantined logs and replicas.
    pub fn quarantined(&self) -> io::Result<Vec<PathBuf>> {
        let logs = file_names(&self.root)?.into_iter().filter(|name| name.starts_with(QUARANTINE_PREFIX));
        Ok(logs.map(|name| self.root.join(name)).chain(self.replicas().quarantined()?).collect())
    }

    fn remove(&self, name: &str) -> Result<(), FileError> {
        let path = self.root.join(name);
        durable::remove_file(&path).at(&path)
    }
}

fn check_user(uid: u32, owner_uid: u32) -> io::Result<()> {
    if uid != ROOT_UID || owner_uid == ROOT_UID {
        return Ok(());
    }
    let message = format!(
        "this location belongs to user {owner_uid}, who cannot open files that root creates; run this command \
         with `sudo --user '#{owner_uid}'`, or make root the owner of the data directory if the server runs as root"
    );
    Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
}

#[cfg(test)]
mod tests {
    use dwell_machine::{COMMAND_FORMAT, NEXT_FORMAT};
    use dwell_test_support::stores::reseal_directory;

    use super::*;
    use crate::corruption::CorruptPart;

    #[test]
    fn either_id_file_reveals_an_older_format() {
        for write in [DataDirectory::write_node_id, DataDirectory::write_cluster_id] {
            let root = tempfile::tempdir().unwrap();
            let directory = DataDirectory::new(root.path());
            write(&directory, 3).unwrap();
            assert_eq!(directory.unsupported_format(COMMAND_FORMAT).unwrap(), None);
            reseal_directory(root.path(), 1);
            assert_eq!(directory.unsupported_format(COMMAND_FORMAT).unwrap().unwrap().found, 1);
        }
    }

    #[test]
    fn an_adopted_format_must_be_supported() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        directory.write_adopted_format(NEXT_FORMAT).unwrap();
        assert_eq!(directory.unsupported_format(NEXT_FORMAT).unwrap(), None);
        assert_eq!(directory.unsupported_format(COMMAND_FORMAT).unwrap().unwrap().found, NEXT_FORMAT);
    }

    #[test]
    fn ids_persist_and_a_corrupt_one_counts_as_missing() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!((directory.cluster_id().unwrap(), directory.node_id().unwrap()), (None, None));
        directory.write_node_id(3).unwrap();
        directory.write_cluster_id(0x0123_4567_89ab_cdef).unwrap();
        assert_eq!(directory.cluster_id().unwrap(), Some(0x0123_4567_89ab_cdef));
        let path = root.path().join(CLUSTER);
        let mut sealed = fs::read(&path).unwrap();
        sealed[15] ^= 1;
        fs::write(&path, sealed).unwrap();
        assert_eq!((directory.cluster_id().unwrap(), directory.node_id().unwrap()), (None, Some(3)));
    }

    #[test]
    fn the_clock_checkpoint_survives_a_restart_unless_corrupt() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.clock_checkpoint(), None);
        directory.write_clock_checkpoint(b"one").unwrap();
        directory.write_clock_checkpoint(b"two").unwrap();
        assert_eq!(directory.clock_checkpoint().as_deref(), Some(&b"two"[..]));
        fs::write(root.path().join(CLOCK), b"two").unwrap();
        assert_eq!(directory.clock_checkpoint(), None);
    }

    #[test]
    fn every_quarantined_log_is_kept_and_its_marker_is_cleared() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.quarantine_log().unwrap(), None);
        let targets = ["first", "second"].map(|contents| {
            fs::create_dir(directory.log()).unwrap();
            fs::write(directory.log().join("file"), contents).unwrap();
            directory.log_signal().report(CorruptPart::Log, "a record");
            assert!(directory.corruption().unwrap().is_some());
            directory.quarantine_log().unwrap().unwrap()
        });
        assert_eq!(targets.map(|target| fs::read_to_string(target.join("log/file")).unwrap()), ["first", "second"]);
        assert_eq!((directory.has_log().unwrap(), directory.corruption().unwrap()), (false, None));
    }

    #[test]
    fn root_cannot_use_the_directory_of_another_user() {
        let refused = check_user(0, 999).unwrap_err().to_string();
        assert!(refused.contains("sudo --user '#999'"), "{refused}");
        // Root owns a Kubernetes volume, and the server writes to it through its group.
        for (uid, owner_uid) in [(0, 0), (999, 999), (65532, 0)] {
            check_user(uid, owner_uid).unwrap();
        }
    }

    #[test]
    fn a_locked_directory_cannot_be_locked_again() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(&root.path().join("data"));
        let _lock = directory.lock().unwrap();
        assert!(directory.lock().unwrap_err().to_string().contains("another process"));
    }
}
