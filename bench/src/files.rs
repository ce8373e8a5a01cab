//! The files of a running server.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The subdirectory of a Dwell node's data directory that holds the state stores and their snapshots.
pub const STATE_DIRECTORY: &str = "groups";

/// The files under a directory. A file with several names is listed once, because snapshots consist of hard links.
pub struct Files {
    /// A path and the length of each file, by inode number.
    by_inode: BTreeMap<u64, (PathBuf, u64)>,
}

impl Files {
    /// Lists the files under `directory`.
    pub fn list(directory: &Path) -> anyhow::Result<Files> {
        let mut files = Files { by_inode: BTreeMap::new() };
        files.add(directory).with_context(|| format!("cannot list {}", directory.display()))?;
        Ok(files)
    }

    fn add(&mut self, path: &Path) -> io::Result<()> {
        let metadata = fs::metadata(path)?;
        if !metadata.is_dir() {
            self.by_inode.insert(metadata.ino(), (path.to_owned(), metadata.len()));
            return Ok(());
        }

        for entry in fs::read_dir(path)? {
            match self.add(&entry?.path()) {
                // A compaction may have deleted the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                added => added?,
            }
        }
        Ok(())
    }

    /// Returns a path of each file.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.by_inode.values().map(|(path, _)| path.as_path())
    }

    /// Returns the total length of the files.
    pub fn bytes(&self) -> u64 {
        self.by_inode.values().map(|(_, length)| length).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_links_count_once() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("snapshot")).unwrap();
        fs::write(root.join("table"), [0; 100]).unwrap();
        fs::hard_link(root.join("table"), root.join("snapshot/table")).unwrap();
        fs::write(root.join("snapshot/manifest"), [0; 7]).unwrap();

        assert_eq!(Files::list(root).unwrap().bytes(), 107);
    }
}
