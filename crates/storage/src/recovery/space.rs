//! What takes the disk.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::DataDirectory;
use crate::state::SNAPSHOTS;

/// Of what a file takes on the disk, `st_blocks` counts these.
const BLOCK_BYTES: u64 = 512;

/// Bytes that the parts of a data directory take on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Space {
    /// The Raft log.
    pub log_bytes: u64,
    /// The rows of all groups.
    pub state_bytes: u64,
    /// Files that only snapshots have: of the state as it was.
    pub snapshot_bytes: u64,
    /// Stores that were set aside because they are damaged.
    pub damaged_bytes: u64,
}

impl DataDirectory {
    /// What takes the disk, as far as it can be read: files come and go meanwhile.
    pub fn space(&self) -> Space {
        let mut seen = HashSet::new();
        let quarantined = self.quarantined().unwrap_or_default();
        let damaged_bytes = quarantined.iter().map(|path| taken(path, None, &mut seen)).sum();
        let mut snapshots = Vec::new();
        let state_bytes = taken(&self.groups(), Some(&mut snapshots), &mut seen);
        // What the state has too is counted by now.
        let snapshot_bytes = snapshots.iter().map(|path| taken(path, None, &mut seen)).sum();
        Space { log_bytes: taken(&self.log(), None, &mut seen), state_bytes, snapshot_bytes, damaged_bytes }
    }
}

/// Adds up the files below `path` that were not yet seen, by whatever name. With `snapshots`, their directories are put there instead.
fn taken(path: &Path, mut snapshots: Option<&mut Vec<PathBuf>>, seen: &mut HashSet<u64>) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => match snapshots.as_deref_mut() {
                Some(snapshots) if entry.file_name() == SNAPSHOTS => snapshots.push(entry.path()),
                snapshots => bytes += taken(&entry.path(), snapshots, seen),
            },
            Ok(metadata) if metadata.is_file() && seen.insert(metadata.ino()) => {
                bytes += metadata.blocks() * BLOCK_BYTES;
            }
            _ => {}
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_a_snapshot_shares_with_the_state_counts_once_and_one_of_its_own_for_the_snapshot() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.space(), Space::default());
        let write = |path: &Path, kibibytes: usize| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![7; kibibytes << 10]).unwrap();
        };
        let (database, snapshot) = (directory.groups().join("1/db-1"), directory.groups().join("1/snapshots/4"));
        write(&database.join("1.sst"), 64);
        write(&snapshot.join("2.sst"), 128);
        fs::hard_link(database.join("1.sst"), snapshot.join("1.sst")).unwrap();
        write(&directory.log().join("1.raftlog"), 256);
        write(&root.path().join("damaged-3/log/1.raftlog"), 512);
        let Space { log_bytes, state_bytes, snapshot_bytes, damaged_bytes } = directory.space();
        let kibibytes = [state_bytes, snapshot_bytes, log_bytes, damaged_bytes].map(|bytes| bytes >> 10);
        assert_eq!(kibibytes, [64, 128, 256, 512]);
    }
}
