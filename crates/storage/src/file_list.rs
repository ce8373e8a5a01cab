//! Looks at a database's list of its files, which RocksDB calls its manifest, before RocksDB does.
//!
//! RocksDB 11.8 never returns from some that are damaged, and a node that hangs in its start does not recover. So a list that
//! is not even made of records is refused here. Checksums and contents are left to RocksDB.
//!
//! Depends on LevelDB's log format: blocks of 32 KiB, each with records `{ u32 checksum | u16 length | u8 kind | data }`,
//! little-endian, none of which goes beyond its block.

use std::fs::{self, File};
use std::io::Read as _;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

const PREFIX: &str = "MANIFEST-";
const BLOCK_BYTES: u64 = 32 << 10;
/// Where nothing was written.
const NO_KIND: u8 = 0;
/// A whole record; the first part of one, a middle part, the last.
const KINDS: RangeInclusive<u8> = 1..=4;

/// A database's list of its files is damaged.
#[derive(Debug, thiserror::Error)]
#[error("{} has no record at byte {offset}, where one should begin", path.display())]
pub struct FileListError {
    /// The list.
    pub path: PathBuf,
    /// Where it ceases to be one.
    pub offset: u64,
}

/// Refuses the database in `directory` if a list is damaged. What cannot be read is RocksDB's to tell of.
pub(crate) fn check(directory: &Path) -> Result<(), FileListError> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let path = entry.path();
        if let Some(offset) = File::open(&path).ok().and_then(|file| find_damage(&file)) {
            return Err(FileListError { path, offset });
        }
    }
    Ok(())
}

fn find_damage(file: &File) -> Option<u64> {
    let (mut block, mut begin) = (Vec::new(), 0);
    while file.take(BLOCK_BYTES).read_to_end(&mut block).ok()? > 0 {
        if let Some(offset) = find_damage_in_block(&block) {
            return Some(begin + offset as u64);
        }
        begin += BLOCK_BYTES;
        block.clear();
    }
    None
}

/// An end that a crash tore, or left as zeros, is none.
fn find_damage_in_block(block: &[u8]) -> Option<usize> {
    let mut rest = block;
    loop {
        let (&[_, _, _, _, low, high, kind], behind) = rest.split_first_chunk()?;
        if kind == NO_KIND {
            return None;
        }
        if !KINDS.contains(&kind) {
            return Some(block.len() - rest.len());
        }
        rest = behind.get(usize::from(u16::from_le_bytes([low, high]))..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: u8, length: u16) -> Vec<u8> {
        [&[9; 4][..], &length.to_le_bytes(), &[kind], &vec![0xee; length.into()]].concat()
    }

    fn damaged_at(list: &[u8]) -> Option<u64> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("MANIFEST-000007"), list).unwrap();
        check(directory.path()).err().map(|error| error.offset)
    }

    #[test]
    fn a_list_may_end_anywhere_and_in_zeros() {
        let list = [record(1, 20), record(1, 0), record(1, 30)].concat();
        for length in 0..=list.len() {
            assert_eq!(damaged_at(&list[..length]), None, "cut at {length}");
            assert_eq!(damaged_at(&[&list[..length], &[0; 100]].concat()), None, "zeros from {length}");
        }
    }

    #[test]
    fn damage_is_found_behind_a_record_that_takes_several_blocks() {
        // The first block ends with less room than a record's header takes.
        let whole = [record(1, 32_758), vec![0; 3], record(2, 32_761), record(3, 32_761), record(4, 10)].concat();
        assert_eq!(damaged_at(&whole), None);
        assert_eq!(damaged_at(&[&whole[..], b"no record"].concat()), Some(whole.len() as u64));
    }
}
