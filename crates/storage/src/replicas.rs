//! The directories of a node's replicas, under `groups/`.
//!
//! | name | contents |
//! |---|---|
//! | `ID` | the state and the snapshots of group ID |
//! | `ID.damaged-N` | corrupt or outdated files, kept until the replica is rebuilt |
//! | `ID.foreign-N` | files of another group or cluster that were found in `ID`; never deleted |
//! | `ID.condemned` | a replica that is being deleted |
//! | `ORIGIN.restored` | a state restored from a backup, before the catalog names its group |
//!
//! All calls block, and their changes are durable when they return.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::damage::{self, Damage, DamagedPart};
use crate::durable;
use crate::state::SNAPSHOTS;

/// The file that an operator creates in a replica's directory to start it with incomplete data.
const ACCEPT_LOSS: &str = "ACCEPT_LOSS";
const RESTORED: &str = ".restored";
const CONDEMNED: &str = ".condemned";
const FOREIGN: &str = ".foreign-";
/// The first copy is the most complete. The second is overwritten if corruption recurs during the rebuild.
const DAMAGED: [&str; 2] = [".damaged-1", ".damaged-2"];

/// The parts of a replica to move out of its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quarantine {
    /// The state database.
    pub state: bool,
    /// The snapshots.
    pub snapshot: bool,
    /// The files may be the only copy of another replica's data, and are kept until an operator deletes them.
    pub is_foreign: bool,
}

/// The directories of a node's replicas. Calls for the same group must not overlap.
#[derive(Debug, Clone)]
pub struct ReplicaDirectories {
    root: PathBuf,
}

impl ReplicaDirectories {
    /// Manages the replicas in `groups_directory`, which need not exist.
    pub fn new(groups_directory: PathBuf) -> ReplicaDirectories {
        ReplicaDirectories { root: groups_directory }
    }

    /// Returns the groups that have files which [`ReplicaDirectories::remove`] would delete.
    pub fn list(&self) -> io::Result<BTreeSet<u64>> {
        let mut groups = BTreeSet::new();
        for suffix in ["", CONDEMNED].into_iter().chain(DAMAGED) {
            groups.extend(self.named(suffix)?);
        }
        Ok(groups)
    }

    /// Returns the directory of a group's replica, which need not exist.
    pub fn path(&self, group: u64) -> PathBuf {
        self.path_named(group, "")
    }

    /// Creates the directory of a replica, unless it exists.
    pub fn create(&self, group: u64) -> io::Result<()> {
        durable::create_directory(&self.path(group))
    }

    /// Deletes a closed replica and its corrupt copies. Succeeds if there are none.
    pub fn remove(&self, group: u64) -> io::Result<()> {
        self.remove_leftovers(group)?;
        if self.path(group).try_exists()? {
            // Renamed first, so that a crash does not leave something that looks like a corrupt replica.
            fs::rename(self.path(group), self.path_named(group, CONDEMNED))?;
            durable::sync_directory(&self.root)?;
        }
        self.remove_leftovers(group)
    }

    /// Deletes the corrupt copies of a replica, and the remains of an interrupted removal.
    pub fn remove_leftovers(&self, group: u64) -> io::Result<()> {
        let mut suffixes = DAMAGED.into_iter().chain([CONDEMNED]);
        suffixes.try_for_each(|suffix| durable::remove_directory(&self.path_named(group, suffix)))
    }

    /// Returns the corruption that was recorded for the state or the snapshot of a replica.
    pub fn damage(&self, group: u64, part: DamagedPart) -> io::Result<Option<Damage>> {
        let recorded = damage::read_marker(&self.part_path(group, part))?;
        Ok(recorded.map(|damage| Damage { part, group: Some(group), ..damage }))
    }

    /// Records corruption next to the affected files, unless their directory no longer exists.
    pub fn record_damage(&self, group: u64, damage: &Damage) -> io::Result<()> {
        let directory = self.part_path(group, damage.part);
        if directory.try_exists()? { damage::write_marker(&directory, damage) } else { Ok(()) }
    }

    /// Moves parts of a closed replica out of its directory. Returns their new location, if there were any.
    pub fn quarantine(&self, group: u64, parts: Quarantine) -> io::Result<Option<PathBuf>> {
        let source = self.path(group);
        let mut names = file_names(&source)?;
        names.retain(|name| if name == SNAPSHOTS { parts.snapshot } else { parts.state && name != ACCEPT_LOSS });
        if names.is_empty() {
            return Ok(None);
        }
        // The marker moves last, so that an interrupted quarantine is repeated.
        names.sort_by_key(|name| name == damage::MARKER);
        let target = if parts.is_foreign {
            durable::unused_path(&self.root, &format!("{group}{FOREIGN}"))?
        } else {
            let [first, second] = DAMAGED.map(|suffix| self.path_named(group, suffix));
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

    /// Returns the directories of all quarantined files.
    pub(crate) fn quarantined(&self) -> io::Result<Vec<PathBuf>> {
        let is_quarantine = |name: &String| name.contains(FOREIGN) || DAMAGED.iter().any(|end| name.ends_with(end));
        Ok(file_names(&self.root)?.into_iter().filter(is_quarantine).map(|name| self.root.join(name)).collect())
    }

    /// Returns whether an operator has allowed the replica to start with incomplete data.
    pub fn is_loss_accepted(&self, group: u64) -> io::Result<bool> {
        self.path(group).join(ACCEPT_LOSS).try_exists()
    }

    /// Withdraws the operator's permission, which applies to one start only.
    pub fn clear_loss_accepted(&self, group: u64) -> io::Result<()> {
        durable::remove_file(&self.path(group).join(ACCEPT_LOSS))
    }

    /// Returns the directory in which a backup is restored for the namespace with this origin.
    pub fn restored_path(&self, origin: u64) -> PathBuf {
        self.path_named(origin, RESTORED)
    }

    /// Makes the directory entries of restored states durable.
    pub fn keep_restored(&self) -> io::Result<()> {
        durable::sync_directory(&self.root)
    }

    /// Turns the restored state with this origin, if it is on this node, into the replica of `group`.
    pub fn adopt_restored(&self, origin: u64, group: u64) -> io::Result<()> {
        let path = self.restored_path(origin);
        if path.try_exists()? && !self.path(group).try_exists()? {
            fs::rename(path, self.path(group))?;
            durable::sync_directory(&self.root)?;
        }
        Ok(())
    }

    /// Returns the origins of the restored states that no group has adopted.
    pub fn restored(&self) -> io::Result<Vec<u64>> {
        self.named(RESTORED)
    }

    /// Deletes a restored state that no group has adopted.
    pub fn remove_restored(&self, origin: u64) -> io::Result<()> {
        durable::remove_directory(&self.restored_path(origin))
    }

    fn part_path(&self, group: u64, part: DamagedPart) -> PathBuf {
        if part == DamagedPart::Snapshot { self.path(group).join(SNAPSHOTS) } else { self.path(group) }
    }

    fn path_named(&self, group: u64, suffix: &str) -> PathBuf {
        self.root.join(format!("{group}{suffix}"))
    }

    fn named(&self, suffix: &str) -> io::Result<Vec<u64>> {
        Ok(file_names(&self.root)?.iter().filter_map(|name| name.strip_suffix(suffix)?.parse().ok()).collect())
    }
}

/// Returns the sorted names in a directory. A missing directory counts as empty.
pub(crate) fn file_names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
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
        let parts = [DamagedPart::State, DamagedPart::Snapshot];
        let recorded = || parts.map(|part| directories.damage(2, part).unwrap().is_some());
        for part in parts {
            directories.record_damage(2, &Damage::of_group(2, part, "a block")).unwrap();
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
