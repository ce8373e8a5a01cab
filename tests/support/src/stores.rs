//! Helpers for dumping, copying and altering stored data.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use dwell_machine::{COMMAND_FORMAT, StoreRead, Table};

/// Returns all records in the state store, ordered by table and key.
pub fn rows(store: &impl StoreRead) -> Vec<(Table, Bytes, Bytes)> {
    let mut all = Vec::new();
    for table in Table::ALL {
        let rows = store.scan(table, &[], &[0xff; 512], usize::MAX).unwrap();
        all.extend(rows.into_iter().map(|(key, value)| (table, Bytes::copy_from_slice(&key), value.encode())));
    }
    all
}

/// Copies a directory that is in use. The copy contains what would be on disk if the process were killed now, so data
/// held only in memory is not included. Retries if background work changes any file during the copy.
pub fn copy_directory(from: &Path, to: &Path) {
    loop {
        let before = listing(from);
        if copy_files(from, to).is_ok() && listing(from) == before {
            return;
        }
        fs::remove_dir_all(to).unwrap();
    }
}

/// Returns the contents of every file below `directory`.
pub fn file_contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = listing(directory).into_keys().filter(|path| path.is_file());
    files.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// Returns a sealed metadata file with another format number and a matching checksum.
pub fn resealed(sealed: &[u8], format: u32) -> Vec<u8> {
    let content = [&sealed[..8], &format.to_be_bytes(), &sealed[12..sealed.len() - 4]].concat();
    [&content[..], &crc32fast::hash(&content).to_be_bytes()].concat()
}

/// Makes the data below `directory` appear to have the given format, by changing every sealed metadata file.
pub fn reseal_directory(directory: &Path, format: u32) {
    for (path, bytes) in file_contents(directory) {
        if bytes.len() >= 16 && resealed(&bytes, COMMAND_FORMAT) == bytes {
            fs::write(path, resealed(&bytes, format)).unwrap();
        }
    }
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Returns the size and modification time of every file, or `None` for a file that disappears during the listing.
fn listing(directory: &Path) -> BTreeMap<PathBuf, Option<(u64, SystemTime)>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(listing(&path));
        }
        let metadata = entry.metadata().ok();
        files.insert(path, metadata.and_then(|metadata| Some((metadata.len(), metadata.modified().ok()?))));
    }
    files
}

/// Returns the files below `directory` that contain `needle`. Ignores files that disappear during the search.
pub fn files_containing(directory: &Path, needle: &[u8]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files_containing(&path, needle));
        } else if std::fs::read(&path).is_ok_and(|bytes| bytes.windows(needle.len()).any(|window| window == needle)) {
            found.push(path);
        }
    }
    found
}
