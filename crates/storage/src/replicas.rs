//! Which replicas a node has: a directory for each, named by its group.
//!
//! - `N`: the state of group N. With the file `CATCHING_UP` in it, the replica began empty in a group that was there before it.
//!   With `DAMAGED`, it is not to be opened.
//! - `N.new`: it is being made, and counts for nothing.
//! - `N.restored`: a state that was made of a backup, for the namespace whose origin is N, if it comes to be.
//! - `N.condemned`: it was given up. It stays until the group's log is erased, so that a crash leaves no log that nobody knows of.
//!
//! A replica comes and goes by a rename. All calls block, and what they change is durable when they return.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use crate::durable;

const CATCHING_UP: &str = "CATCHING_UP";
const DAMAGED: &str = "DAMAGED";
const NEW: &str = ".new";
const RESTORED: &str = ".restored";
const CONDEMNED: &str = ".condemned";

/// The directories of a node's replicas. Calls about one group must not overlap.
#[derive(Debug, Clone)]
pub struct ReplicaDirectories {
    root: PathBuf,
}

impl ReplicaDirectories {
    /// Those in `groups_directory`, which need not exist.
    pub fn new(groups_directory: PathBuf) -> ReplicaDirectories {
        ReplicaDirectories { root: groups_directory }
    }

    /// The groups of which there is a replica, in order.
    pub fn list(&self) -> io::Result<Vec<u64>> {
        self.named("")
    }

    /// Where the state of a group is, or would be.
    pub fn path(&self, group: u64) -> PathBuf {
        self.path_named(group, "")
    }

    /// True if there is a replica of the group.
    pub fn exists(&self, group: u64) -> io::Result<bool> {
        self.path(group).try_exists()
    }

    /// Makes an empty replica, with its mark or not at all.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`] if there is one, condemned or not: who clears a condemned one away erases the group's log.
    pub fn create(&self, group: u64, is_catching_up: bool) -> io::Result<()> {
        for path in [self.path(group), self.path_named(group, CONDEMNED)] {
            if path.try_exists()? {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{} exists", path.display())));
            }
        }
        if !self.root.try_exists()? {
            fs::create_dir_all(&self.root)?;
            self.root.parent().map_or(Ok(()), durable::sync_directory)?;
        }
        let new = self.path_named(group, NEW);
        durable::remove_directory(&new)?;
        fs::create_dir(&new)?;
        if is_catching_up {
            File::create(new.join(CATCHING_UP))?.sync_all()?;
            durable::sync_directory(&new)?;
        }
        fs::rename(&new, self.path(group))?;
        durable::sync_directory(&self.root)
    }

    /// Where the state of a backup is made, for a namespace with this origin.
    pub fn restored_path(&self, origin: u64) -> PathBuf {
        self.path_named(origin, RESTORED)
    }

    /// Makes what is there outlive a crash.
    pub fn keep_restored(&self) -> io::Result<()> {
        durable::sync_directory(&self.root)
    }

    /// Makes that state the replica of a group that has none. False if it is not on this node.
    pub fn adopt_restored(&self, origin: u64, group: u64) -> io::Result<bool> {
        let path = self.restored_path(origin);
        let is_here = path.try_exists()?;
        if is_here {
            fs::rename(path, self.path(group))?;
            durable::sync_directory(&self.root)?;
        }
        Ok(is_here)
    }

    /// The origins of the states that no group has adopted.
    pub fn restored(&self) -> io::Result<Vec<u64>> {
        self.named(RESTORED)
    }

    /// Removes one of those.
    pub fn remove_restored(&self, origin: u64) -> io::Result<()> {
        durable::remove_directory(&self.restored_path(origin))
    }

    /// True if the replica was made to catch up, and has not yet.
    pub fn is_catching_up(&self, group: u64) -> io::Result<bool> {
        self.path(group).join(CATCHING_UP).try_exists()
    }

    /// Notes that the replica has caught up.
    pub fn caught_up(&self, group: u64) -> io::Result<()> {
        durable::remove_file(&self.path(group).join(CATCHING_UP))
    }

    /// Notes that a replica's files are not as they were written. One that is not there is fine.
    pub fn mark_damaged(&self, group: u64) -> io::Result<()> {
        if self.exists(group)? {
            durable::replace_file(&self.path(group).join(DAMAGED), &[])?;
        }
        Ok(())
    }

    /// True if that was noted.
    pub fn is_damaged(&self, group: u64) -> io::Result<bool> {
        self.path(group).join(DAMAGED).try_exists()
    }

    /// Gives a replica up, whose state must be closed. One that is not there is fine.
    pub fn condemn(&self, group: u64) -> io::Result<()> {
        if self.exists(group)? {
            fs::rename(self.path(group), self.path_named(group, CONDEMNED))?;
            durable::sync_directory(&self.root)?;
        }
        Ok(())
    }

    /// The groups whose replica was given up and is not yet removed, in order.
    pub fn condemned(&self) -> io::Result<Vec<u64>> {
        self.named(CONDEMNED)
    }

    /// Removes the files of a replica that was given up. One that is not there is fine.
    pub fn remove_condemned(&self, group: u64) -> io::Result<()> {
        let path = self.path_named(group, CONDEMNED);
        if path.try_exists()? {
            durable::remove_directory(&path)?;
            durable::sync_directory(&self.root)?;
        }
        Ok(())
    }

    fn path_named(&self, group: u64, suffix: &str) -> PathBuf {
        self.root.join(format!("{group}{suffix}"))
    }

    fn named(&self, suffix: &str) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut groups = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            groups.extend(name.to_str().and_then(|name| name.strip_suffix(suffix)?.parse::<u64>().ok()));
        }
        groups.sort_unstable();
        Ok(groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::{DataDirectory, Space};
    use crate::state::{StateOptions, StateResources, StateStore};

    fn directories() -> (tempfile::TempDir, ReplicaDirectories) {
        let root = tempfile::tempdir().unwrap();
        let directories = ReplicaDirectories::new(DataDirectory::new(root.path()).groups());
        (root, directories)
    }

    #[test]
    fn a_replica_is_listed_until_it_is_condemned_and_can_be_made_again_once_it_is_removed() {
        let (_root, directories) = directories();
        let found = || (directories.list().unwrap(), directories.condemned().unwrap());
        assert_eq!(found(), (vec![], vec![]));
        [10, 1, 2].into_iter().for_each(|group| directories.create(group, false).unwrap());
        assert_eq!(directories.create(2, true).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        fs::write(directories.path(2).join("rows"), b"old").unwrap();
        (0..2).for_each(|_| directories.condemn(2).unwrap());
        assert_eq!(found(), (vec![1, 10], vec![2]));
        assert!(!directories.exists(2).unwrap());
        assert_eq!(directories.create(2, true).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        (0..2).for_each(|_| directories.remove_condemned(2).unwrap());
        directories.create(2, false).unwrap();
        assert_eq!(found(), (vec![1, 2, 10], vec![]));
        assert_eq!(fs::read_dir(directories.path(2)).unwrap().count(), 0);
    }

    #[test]
    fn a_replica_whose_making_was_interrupted_is_none() {
        let (_root, directories) = directories();
        let new = directories.path_named(2, NEW);
        fs::create_dir_all(&new).unwrap();
        fs::write(new.join(CATCHING_UP), b"").unwrap();
        assert!(directories.list().unwrap().is_empty());
        directories.create(2, false).unwrap();
        assert!(!directories.is_catching_up(2).unwrap());
    }

    #[test]
    fn the_mark_takes_no_room_is_in_no_snapshot_and_stays_until_the_replica_has_caught_up() {
        let (root, directories) = directories();
        directories.create(2, true).unwrap();
        assert_eq!(DataDirectory::new(root.path()).space(), Space::default());
        let resources = StateResources::new(StateOptions::default()).unwrap();
        let mut store = StateStore::open(&directories.path(2), &resources).unwrap();
        store.commit(b"applied").unwrap();
        let snapshot = store.snapshot_builder().build().unwrap();
        assert!(snapshot.files().iter().all(|file| file.name != CATCHING_UP));
        store.install(&snapshot).unwrap();
        drop(store);
        StateStore::open(&directories.path(2), &resources).unwrap();
        assert!(directories.is_catching_up(2).unwrap());
        directories.caught_up(2).unwrap();
        assert!(!directories.is_catching_up(2).unwrap());
    }
}
