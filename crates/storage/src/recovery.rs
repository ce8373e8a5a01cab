//! The layout of a node's data directory.
//!
//! | name | contents |
//! |---|---|
//! | `log`, `votes` | the Raft log of all groups, and separate copies of their votes |
//! | `groups` | the [replicas](crate::replicas) |
//! | `CLUSTER`, `NODE` | the ids of the cluster and the node that the data belongs to |
//! | `WITNESS` | the identity of the log, and its last acknowledged batch |
//! | `CLOCK` | the cluster time known to the previous process; meaningless after a reboot |
//! | `LOCK` | locked by the process that uses the directory |
//! | `DAMAGED` | marks the log as corrupt |
//! | `damaged-N` | a quarantined log, kept until an operator deletes it |

mod space;
mod staging;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

pub use space::Space;
pub use staging::{StageError, StagedStores};

use crate::damage::{self, Damage, DamageSignal};
use crate::durable;
use crate::replicas::{ReplicaDirectories, file_names};
use crate::sealed::Seal;

const CLUSTER_SEAL: Seal = Seal { magic: b"DWELLCLU", version: 1 };
const CLOCK_SEAL: Seal = Seal { magic: b"DWELLCLK", version: 1 };
const NODE_SEAL: Seal = Seal { magic: b"DWELLNOD", version: 1 };
const CLUSTER: &str = "CLUSTER";
const NODE: &str = "NODE";
const CLOCK: &str = "CLOCK";
const WITNESS: &str = "WITNESS";
const LOCK: &str = "LOCK";
/// Written by v0.1.0 while it recovers from its peers.
const RECOVERING: &str = "RECOVERING";
const QUARANTINE_PREFIX: &str = "damaged-";
const LOG: &str = "log";
const GROUPS: &str = "groups";
const VOTES: &str = "votes";

/// A data directory could not be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct DataDirectoryError {
    /// What it was about.
    pub path: PathBuf,
    /// Why.
    pub source: io::Error,
}

/// Where a node keeps what it must not forget.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    root: PathBuf,
}

impl DataDirectory {
    /// The directory at `root`, which need not exist.
    pub fn new(root: &Path) -> DataDirectory {
        DataDirectory { root: root.to_path_buf() }
    }

    /// Of the log.
    pub fn log(&self) -> PathBuf {
        self.root.join(LOG)
    }

    /// Of the groups' states, each in a directory named by its number.
    pub fn groups(&self) -> PathBuf {
        self.root.join(GROUPS)
    }

    /// Of the votes, kept here besides in the log.
    pub fn votes(&self) -> PathBuf {
        self.root.join(VOTES)
    }

    /// The id of the cluster that the data is of; none if it was not noted, or cannot be read any more. It is also in the
    /// state.
    pub fn cluster_id(&self) -> Result<Option<u64>, DataDirectoryError> {
        self.read_id(CLUSTER, &CLUSTER_SEAL)
    }

    /// Notes the id of the cluster, durably.
    pub fn note_cluster_id(&self, id: u64) -> Result<(), DataDirectoryError> {
        self.write_id(CLUSTER, &CLUSTER_SEAL, id)
    }

    /// The id of the node that the data is of; none if it was not noted, or cannot be read any more.
    pub fn node_id(&self) -> Result<Option<u64>, DataDirectoryError> {
        self.read_id(NODE, &NODE_SEAL)
    }

    /// Notes the id of the node, durably.
    pub fn note_node_id(&self, id: u64) -> Result<(), DataDirectoryError> {
        self.write_id(NODE, &NODE_SEAL, id)
    }

    /// What the node's process before this one noted of time; none if it did not, or if that cannot be read.
    pub fn clock_note(&self) -> Option<Bytes> {
        let sealed = Bytes::from(fs::read(self.root.join(CLOCK)).ok()?);
        CLOCK_SEAL.open(&sealed).ok()
    }

    /// Notes it for the next process. Nothing is synced: what the machine forgets when it stops is worth nothing then.
    pub fn note_clock(&self, note: &[u8]) -> io::Result<()> {
        let path = self.root.join(CLOCK);
        let new = path.with_extension("tmp");
        fs::write(&new, CLOCK_SEAL.close(note))?;
        fs::rename(&new, &path)
    }

    /// Returns the path of the log's witness file.
    pub fn witness(&self) -> PathBuf {
        self.root.join(WITNESS)
    }

    /// Returns the directories of the replicas.
    pub fn replicas(&self) -> ReplicaDirectories {
        ReplicaDirectories::new(self.groups())
    }

    /// Creates the directory if needed, and locks it against other processes until the returned file is dropped.
    pub fn lock(&self) -> Result<fs::File, DataDirectoryError> {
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
        lock().map_err(failed(&self.root))
    }

    /// Returns whether the log directory exists and contains any file.
    pub fn has_log(&self) -> Result<bool, DataDirectoryError> {
        Ok(!file_names(&self.log()).map_err(failed(&self.log()))?.is_empty())
    }

    /// Returns a signal that marks the log as corrupt.
    pub fn log_signal(&self) -> DamageSignal {
        let root = self.root.clone();
        DamageSignal::new(None, move |damage| damage::write_marker(&root, damage))
    }

    /// Returns the corruption that was recorded for the log. v0.1.0 records corruption of its state here too.
    pub fn damage(&self) -> Result<Option<Damage>, DataDirectoryError> {
        damage::read_marker(&self.root).map_err(failed(&self.root))
    }

    /// Moves the record of [`DataDirectory::damage`] to the replica of `group`.
    pub fn confine_damage(&self, group: u64, damage: &Damage) -> Result<(), DataDirectoryError> {
        self.replicas().record_damage(group, damage).map_err(failed(&self.groups()))?;
        self.remove(damage::MARKER)
    }

    /// Returns whether v0.1.0 was stopped during a recovery, which leaves an incomplete log.
    pub fn has_unfinished_recovery(&self) -> Result<bool, DataDirectoryError> {
        self.root.join(RECOVERING).try_exists().map_err(failed(&self.root))
    }

    /// Moves the closed log to a new directory `damaged-N` and clears its markers, durably. Returns the new location,
    /// or `None` if there was no log.
    pub fn quarantine_log(&self) -> Result<Option<PathBuf>, DataDirectoryError> {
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
        let target = self.has_log()?.then(move_log).transpose().map_err(failed(&self.log()))?;
        self.remove(RECOVERING)?;
        self.remove(damage::MARKER)?;
        Ok(target)
    }

    fn read_id(&self, name: &str, seal: &Seal) -> Result<Option<u64>, DataDirectoryError> {
        let path = self.root.join(name);
        let sealed = match fs::read(&path) {
            Ok(sealed) => Bytes::from(sealed),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(&path)(error)),
        };
        let id = seal.open(&sealed).ok().and_then(|body| <[u8; 8]>::try_from(&body[..]).ok());
        if id.is_none() {
            tracing::warn!(file = %path.display(), "the file is unreadable, and taken for missing");
        }
        Ok(id.map(u64::from_be_bytes))
    }

    fn write_id(&self, name: &str, seal: &Seal, id: u64) -> Result<(), DataDirectoryError> {
        let path = self.root.join(name);
        durable::replace_file(&path, &seal.close(&id.to_be_bytes())).map_err(failed(&path))
    }

    /// Returns the directories of all quarantined logs and replicas.
    fn quarantined(&self) -> io::Result<Vec<PathBuf>> {
        let logs = file_names(&self.root)?.into_iter().filter(|name| name.starts_with(QUARANTINE_PREFIX));
        Ok(logs.map(|name| self.root.join(name)).chain(self.replicas().quarantined()?).collect())
    }

    fn remove(&self, name: &str) -> Result<(), DataDirectoryError> {
        let path = self.root.join(name);
        durable::remove_file(&path).map_err(failed(&path))
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> DataDirectoryError {
    let path = path.to_path_buf();
    move |source| DataDirectoryError { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::damage::DamagedPart;

    #[test]
    fn the_ids_stay_with_the_directory_and_a_damaged_note_is_no_id() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!((directory.cluster_id().unwrap(), directory.node_id().unwrap()), (None, None));
        directory.note_node_id(3).unwrap();
        directory.note_cluster_id(0x0123_4567_89ab_cdef).unwrap();
        assert_eq!(directory.cluster_id().unwrap(), Some(0x0123_4567_89ab_cdef));
        let path = root.path().join(CLUSTER);
        let mut sealed = fs::read(&path).unwrap();
        sealed[15] ^= 1;
        fs::write(&path, sealed).unwrap();
        assert_eq!((directory.cluster_id().unwrap(), directory.node_id().unwrap()), (None, Some(3)));
    }

    #[test]
    fn what_was_noted_of_time_is_found_by_the_next_process_unless_it_is_damaged() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.clock_note(), None);
        directory.note_clock(b"one").unwrap();
        directory.note_clock(b"two").unwrap();
        assert_eq!(directory.clock_note().as_deref(), Some(&b"two"[..]));
        fs::write(root.path().join(CLOCK), b"two").unwrap();
        assert_eq!(directory.clock_note(), None);
    }

    #[test]
    fn every_quarantined_log_is_kept_and_its_marker_is_cleared() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.quarantine_log().unwrap(), None);
        let targets = ["first", "second"].map(|contents| {
            fs::create_dir(directory.log()).unwrap();
            fs::write(directory.log().join("file"), contents).unwrap();
            directory.log_signal().report(DamagedPart::Log, "a record");
            assert!(directory.damage().unwrap().is_some());
            directory.quarantine_log().unwrap().unwrap()
        });
        assert_eq!(targets.map(|target| fs::read_to_string(target.join("log/file")).unwrap()), ["first", "second"]);
        assert_eq!((directory.has_log().unwrap(), directory.damage().unwrap()), (false, None));
    }

    #[test]
    fn a_locked_directory_cannot_be_locked_again() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(&root.path().join("data"));
        let _lock = directory.lock().unwrap();
        assert!(directory.lock().unwrap_err().to_string().contains("another process"));
    }
}
