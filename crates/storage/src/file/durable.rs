//! File and directory operations that survive a power failure.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Replaces the file at `path` atomically and durably. A crash leaves either the old file or the complete new one.
pub(crate) fn replace_file(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), sync_directory)
}

/// Syncs the entries of a directory. Without this, even a synced file can disappear in a crash.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Creates a directory and its missing parents durably.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if !path.try_exists()?
        && let Some(parent) = std::path::absolute(path)?.parent()
    {
        create_directory(parent)?;
        fs::create_dir_all(path)?;
        sync_directory(parent)?;
    }
    Ok(())
}

/// Returns the first unused path in `directory` from the sequence `{prefix}1`, `{prefix}2` and so on.
pub(crate) fn unused_path(directory: &Path, prefix: &str) -> io::Result<PathBuf> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!("{prefix}{number}"));
        if !path.try_exists()? {
            return Ok(path);
        }
        number += 1;
    }
}

/// Makes a file's contents durable.
pub(crate) fn sync_file(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Removes a file durably. Succeeds if it does not exist.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => path.parent().map_or(Ok(()), sync_directory),
    }
}

/// Removes a directory recursively. Succeeds if it does not exist.
pub(crate) fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_holds_the_new_contents_and_leaves_no_temporary_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("CURRENT");
        replace_file(&path, b"one").unwrap();
        replace_file(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn removing_a_missing_directory_succeeds() {
        let directory = tempfile::tempdir().unwrap();
        remove_directory(&directory.path().join("absent")).unwrap();
    }
}
