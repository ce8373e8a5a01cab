//! The directories of a node's replicas, under `groups/`.
//!
//! | name | contents |
//! |---|---|
//! | `ID` | the state store and snapshots of the Raft group with this ID |
//! | `ID.damaged-N` | corrupt or outdated files, kept until the replica is rebuilt |
//! | `ID.foreign-N` | files of another group or cluster that were found in `ID`; never deleted |
//! | `ID.retained-N` | corrupt files of a replica that was started despite data loss; never deleted |
//! | `ID.condemned` | a replica that is being deleted |
//! | `ORIGIN.restored` | a state store restored from a backup, not yet assigned to a group |
//!
//! All calls block, and their changes are durable when they return.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

use crate::corruption::{self, CorruptPart, Corruption};
use crate::file::{durable, file_names};
use crate::state::SNAPSHOTS;

/// The file that an operator creates in a replica's directory to let the replica start with incomplete data.
const ACCEPT_LOSS: &str = "ACCEPT_LOSS";
/// The file that marks a replica which may vote although it has lost acknowledged entries.
const DATA_LOST: &str = "DATA_LOST";
const RESTORED: &str = ".restored";
const CONDEMNED: &str = ".condemned";
const RETAINED: &str = ".retained-";
const FOREIGN: &str = ".foreign-";
/// The name suffixes of a replica's two quarantine directories. The first directory holds the files from the first
/// corruption, which are the most complete. The second is used if corruption recurs while the replica is being rebuilt,
/// and is overwritten each time.
const CORRUPT: [&str; 2] = [".damaged-1", ".damaged-2"];

/// The set of files to move out of a replica's directory when the replica is quarantined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quarantine {
    /// Whether to move the state database.
    pub state: bool,
    /// Whether to move the snapshots.
    pub snapshot: bool,
    /// Whether the files belong to another replica. Such files may be the only copy of that replica's data, so they are
    /// kept until an operator deletes them.
    pub is_foreign: bool,
}

/// The directories of a node's replicas. Methods must not be called concurrently for the same Raft group.
#[derive(Debug, Clone)]
pub struct ReplicaDirectories {
    root: PathBuf,
}

impl ReplicaDirectories {
    /// Creates a manager for the replicas in `groups_directory`. The directory does not have to exist.
    pub fn new(groups_directory: PathBuf) -> ReplicaDirectories {
        ReplicaDirectories { root: groups_directory }
    }

    /// Returns the IDs of the Raft groups that have files on this node. Only files that [`ReplicaDirectories::remove`]
    /// would delete are considered.
    pub fn list(&self) -> io::Result<BTreeSet<u64>> {
        let mut groups = BTreeSet::new();
        for suffix in ["", CONDEMNED].into_iter().chain(CORRUPT) {
            groups.extend(self.named(suffix)?);
        }
        Ok(groups)
    }

    /// Returns the path of a group's replica directory. The directory might not exist.
    pub fn path(&self, group: u64) -> PathBuf {
        self.path_named(group, "")
    }

    /// Creates a replica's directory if it does not already exist.
    pub fn create(&self, group: u64) -> io::Result<()> {
        durable::create_directory(&self.path(group))
    }

    /// Deletes a replica's files, if they exist, including any that were quarantined because of corruption. The replica
    /// must be closed.
    pub fn remove(&self, group: u64) -> io::Result<()> {
        self.remove_leftovers(group)?;
        if self.path(group).try_exists()? {
            // Rename first, so that a crash cannot leave a partly deleted replica, which would look corrupt.
            fs::rename(self.path(group), self.path_named(group, CONDEMNED))?;
            durable::sync_directory(&self.root)?;
        }
        self.remove_leftovers(group)
    }

    /// Deletes the quarantined copies of a replica's corrupt data, and any files left behind by an interrupted removal.
    pub fn remove_leftovers(&self, group: u64) -> io::Result<()> {
        let mut suffixes = CORRUPT.into_iter().chain([CONDEMNED]);
        suffixes.try_for_each(|suffix| durable::remove_directory(&self.path_named(group, suffix)))
    }

    /// Returns the stored corruption report for a replica's state store or snapshot, if any.
    pub fn corruption(&self, group: u64, part: CorruptPart) -> io::Result<Option<Corruption>> {
        let recorded = corruption::read_marker(&self.part_path(group, part))?;
        Ok(recorded.map(|corruption| Corruption { part, group: Some(group), ..corruption }))
    }

    /// Writes a corruption marker in the directory of the affected files, if that directory still exists.
    pub fn record_corruption(&self, group: u64, corruption: &Corruption) -> io::Result<()> {
        let directory = self.part_path(group, corruption.part);
        if directory.try_exists()? { corruption::write_marker(&directory, corruption) } else { Ok(()) }
    }

    /// Moves the files selected by `parts` to a quarantine directory. The replica must be closed. Returns the
    /// quarantine directory, or `None` if there was nothing to move.
    pub fn quarantine(&self, group: u64, parts: Quarantine) -> io::Result<Option<PathBuf>> {
        let source = self.path(group);
        let mut names = file_names(&source)?;
        names.retain(|name| match name.as_str() {
            SNAPSHOTS => parts.snapshot,
            ACCEPT_LOSS | DATA_LOST => false,
            _ => parts.state,
        });
        if names.is_empty() {
            return Ok(None);
        }
        // Move the corruption marker last. If the node crashes partway through, the marker is still in place, so the
        // quarantine is retried.
        names.sort_by_key(|name| name == corruption::MARKER);
        let target = if parts.is_foreign {
            durable::unused_path(&self.root, &format!("{group}{FOREIGN}"))?
        } else {
            let [first, second] = CORRUPT.map(|suffix| self.path_named(group, suffix));
            durable::remove_directory(&second)?;
            if first.try_exists()? { second } else { first }
        };
        durable::create_directory(&target)?;
        for name in names {
            fs::rename(source.join(&name), target.join(&name))?;
        }
        durable::sync_directory(&target)?;
        durable::sync_directory(&source)?;
        Ok(Some(target))
    }

    /// Prevents a replica's quarantined copies from being deleted. Although corrupt, they may hold data that exists
    /// nowhere else.
    pub fn retain_quarantined(&self, group: u64) -> io::Result<()> {
        for path in CORRUPT.map(|suffix| self.path_named(group, suffix)) {
            if path.try_exists()? {
                fs::rename(path, durable::unused_path(&self.root, &format!("{group}{RETAINED}"))?)?;
            }
        }
        durable::sync_directory(&self.root)
    }

    /// Returns the paths of all quarantine directories.
    pub(crate) fn quarantined(&self) -> io::Result<Vec<PathBuf>> {
        let is_quarantine = |name: &String| [FOREIGN, RETAINED].iter().chain(&CORRUPT).any(|it| name.contains(it));
        Ok(file_names(&self.root)?.into_iter().filter(is_quarantine).map(|name| self.root.join(name)).collect())
    }

    /// Returns whether an operator has allowed the replica to start with incomplete data.
    pub fn is_loss_accepted(&self, group: u64) -> io::Result<bool> {
        self.path(group).join(ACCEPT_LOSS).try_exists()
    }

    /// Replaces the operator's consent to data loss, which applies to only one startup, with a
    /// [mark](Self::has_lost_data).
    pub fn use_loss_accepted(&self, group: u64) -> io::Result<()> {
        let directory = self.path(group);
        fs::rename(directory.join(ACCEPT_LOSS), directory.join(DATA_LOST))?;
        durable::sync_directory(&directory)
    }

    /// [Marks](Self::has_lost_data) every replica of a data directory that was rolled back. The evidence of the rollback
    /// is kept elsewhere, and an operator accepts the loss by deleting it.
    pub fn mark_rolled_back(&self) -> io::Result<()> {
        self.named("")?.into_iter().try_for_each(|group| durable::replace_file(&self.path(group).join(DATA_LOST), &[]))
    }

    /// Returns whether the replica is marked as having lost entries, which its group may not know yet.
    pub fn has_lost_data(&self, group: u64) -> io::Result<bool> {
        self.path(group).join(DATA_LOST).try_exists()
    }

    /// Removes the [mark](Self::has_lost_data) of a replica, if it has one.
    pub fn clear_lost_data(&self, group: u64) -> io::Result<()> {
        durable::remove_file(&self.path(group).join(DATA_LOST))
    }

    /// Returns the destination directory for restoring a namespace from a backup. `origin` identifies the restored
    /// data.
    pub fn restored_path(&self, origin: u64) -> PathBuf {
        self.path_named(origin, RESTORED)
    }

    /// Syncs the directory entries of the state stores that were restored from a backup.
    pub fn sync_restored(&self) -> io::Result<()> {
        durable::sync_directory(&self.root)
    }

    /// Assigns a restored state store to the Raft group `group`. The store comes from a backup and is identified by
    /// `origin`. Does nothing if the store does not exist on this node.
    pub fn adopt_restored(&self, origin: u64, group: u64) -> io::Result<()> {
        let path = self.restored_path(origin);
        if path.try_exists()? && !self.path(group).try_exists()? {
            fs::rename(path, self.path(group))?;
            durable::sync_directory(&self.root)?;
        }
        Ok(())
    }

    /// Returns the origin ID of each state store that was restored from a backup but is not yet assigned to a Raft
    /// group.
    pub fn restored(&self) -> io::Result<Vec<u64>> {
        self.named(RESTORED)
    }

    /// Deletes a restored state store that has not been assigned to a Raft group.
    pub fn remove_restored(&self, origin: u64) -> io::Result<()> {
        durable::remove_directory(&self.restored_path(origin))
    }

    fn part_path(&self, group: u64, part: CorruptPart) -> PathBuf {
        if part == CorruptPart::Snapshot { self.path(group).join(SNAPSHOTS) } else { self.path(group) }
    }

    fn path_named(&self, group: u64, suffix: &str) -> PathBuf {
        self.root.join(format!("{group}{suffix}"))
    }

    fn named(&self, suffix: &str) -> io::Result<Vec<u64>> {
        Ok(file_names(&self.root)?.iter().filter_map(|name| name.strip_suffix(suffix)?.parse().ok()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: Quarantine = Quarantine { state: true, snapshot: false, is_foreign: false };

    fn directories() -> (tempfile::TempDir, ReplicaDirectories) {
        let root = tempfile::tempdir().unwrap();
        let directories = ReplicaDirectories::new(root.path().join("groups"));
        directories.create(2).unwrap();
        fs::create_dir(directories.path(2).join(SNAPSHOTS)).unwrap();
        (root, directories)
    }

    fn quarantine(directories: &ReplicaDirectories, contents: &str, parts: Quarantine) -> PathBuf {
        fs::write(directories.path(2).join("rows"), contents).unwrap();
        directories.quarantine(2, parts).unwrap().unwrap()
    }

    #[test]
    fn a_corruption_marker_moves_with_its_part() {
        let (_root, directories) = directories();
        let parts = [CorruptPart::State, CorruptPart::Snapshot];
        let recorded = || parts.map(|part| directories.corruption(2, part).unwrap().is_some());
        for part in parts {
            directories.record_corruption(2, &Corruption::for_group(2, part, "a block")).unwrap();
        }
        assert_eq!(directories.quarantine(2, Quarantine::default()).unwrap(), None);
        assert_eq!(recorded(), [true, true]);
        quarantine(&directories, "", STATE);
        assert_eq!(recorded(), [false, true]);
    }

    #[test]
    fn repeated_corruption_keeps_the_first_and_the_latest_copy() {
        let (_root, directories) = directories();
        for contents in ["first", "second", "third"] {
            quarantine(&directories, contents, STATE);
        }
        let kept = directories.quarantined().unwrap().into_iter();
        let kept: Vec<_> = kept.map(|path| fs::read_to_string(path.join("rows")).unwrap()).collect();
        assert_eq!(kept, ["first", "third"]);
    }

    #[test]
    fn removal_deletes_everything_except_foreign_files() {
        let (_root, directories) = directories();
        quarantine(&directories, "own", STATE);
        let foreign =
            ["one", "two"].map(|rows| quarantine(&directories, rows, Quarantine { is_foreign: true, ..STATE }));
        assert_eq!(directories.list().unwrap(), [2].into());
        (0..2).for_each(|_| directories.remove(2).unwrap());
        assert!(directories.list().unwrap().is_empty());
        assert_eq!(directories.quarantined().unwrap(), foreign);
    }
}
