//! Disk usage of a data directory.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::layout::DataDirectory;
use crate::state::SNAPSHOTS;

/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// The disk usage of a data directory, by component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Space {
    /// Bytes used by the Raft log.
    pub log_bytes: u64,
    /// Bytes used by the state databases of all groups.
    pub state_bytes: u64,
    /// Bytes used by snapshot files that are not shared with a state database.
    pub snapshot_bytes: u64,
    /// Bytes used by quarantined logs and replicas.
    pub quarantined_bytes: u64,
}

impl DataDirectory {
    /// Measures disk usage. The result is approximate, because files are created and deleted during the scan.
    pub fn space(&self) -> Space {
        let mut seen = HashSet::new();
        let quarantined = self.quarantined().unwrap_or_default();
        let quarantined_bytes = quarantined.iter().map(|path| disk_usage(path, None, &mut seen)).sum();
        let mut snapshots = Vec::new();
        let state_bytes = disk_usage(&self.groups(), Some(&mut snapshots), &mut seen);
        // Files shared with a state database have already been counted.
        let snapshot_bytes = snapshots.iter().map(|path| disk_usage(path, None, &mut seen)).sum();
        Space { log_bytes: disk_usage(&self.log(), None, &mut seen), state_bytes, snapshot_bytes, quarantined_bytes }
    }
}

/// Returns the disk usage of the files under `path`, skipping inodes in `seen`. If `snapshots` is given, snapshot
/// directories are added to it and excluded from the total.
fn disk_usage(path: &Path, mut snapshots: Option<&mut Vec<PathBuf>>, seen: &mut HashSet<u64>) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => match snapshots.as_deref_mut() {
                Some(snapshots) if entry.file_name() == SNAPSHOTS => snapshots.push(entry.path()),
                snapshots => bytes += disk_usage(&entry.path(), snapshots, seen),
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
    fn a_file_shared_with_a_snapshot_counts_only_toward_the_state() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        assert_eq!(directory.space(), Space::default());
        let write = |path: &Path, kibibytes: usize| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![7; kibibytes << 10]).unwrap();
        };
        let database = directory.groups().join("1/db-1");
        let snapshot = directory.groups().join("1/snapshots/4");
        write(&database.join("1.sst"), 64);
        write(&snapshot.join("2.sst"), 128);
        fs::hard_link(database.join("1.sst"), snapshot.join("1.sst")).unwrap();
        write(&directory.log().join("1.raftlog"), 256);
        write(&root.path().join("damaged-3/log/1.raftlog"), 512);
        let Space { log_bytes, state_bytes, snapshot_bytes, quarantined_bytes } = directory.space();
        let kibibytes = [state_bytes, snapshot_bytes, log_bytes, quarantined_bytes].map(|bytes| bytes >> 10);
        assert_eq!(kibibytes, [64, 128, 256, 512]);
    }
}
