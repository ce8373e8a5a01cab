//! Checks the record framing of a RocksDB manifest before RocksDB opens it.
//!
//! RocksDB 11.8 hangs on some corrupt manifests, and a node that hangs at startup cannot recover. This module therefore
//! rejects a manifest with invalid framing. Checksums and contents are left to RocksDB.
//!
//! The check depends on LevelDB's log format: blocks of 32 KiB that hold little-endian records of the form
//! `{ u32 checksum | u16 length | u8 kind | data }`. A record never crosses a block boundary.

use std::fs::{self, File};
use std::io::Read as _;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

const PREFIX: &str = "MANIFEST-";
const BLOCK_BYTES: u64 = 32 << 10;
/// The record kind found in unwritten, zero-filled space.
const NO_KIND: u8 = 0;
/// The valid record kinds: a complete record, or the first, middle or last fragment of a record.
const KINDS: RangeInclusive<u8> = 1..=4;

/// The error returned when a RocksDB manifest has invalid record framing.
#[derive(Debug, thiserror::Error)]
#[error("{} has an invalid record at byte {offset}", path.display())]
pub struct ManifestFramingError {
    /// The path of the manifest.
    pub path: PathBuf,
    /// The byte offset of the first invalid record.
    pub offset: u64,
}

/// Checks the record framing of each RocksDB manifest in `directory`. I/O errors are ignored, because RocksDB reports
/// them itself.
pub(crate) fn check(directory: &Path) -> Result<(), ManifestFramingError> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let path = entry.path();
        if let Some(offset) = File::open(&path).ok().and_then(|file| find_corruption(&file)) {
            return Err(ManifestFramingError { path, offset });
        }
    }
    Ok(())
}

fn find_corruption(file: &File) -> Option<u64> {
    let mut block = Vec::new();
    let mut begin = 0;
    while file.take(BLOCK_BYTES).read_to_end(&mut block).ok()? > 0 {
        if let Some(offset) = find_corruption_in_block(&block) {
            return Some(begin + offset as u64);
        }
        begin += BLOCK_BYTES;
        block.clear();
    }
    None
}

/// Returns the offset of the first invalid record in a block. A truncated or zero-filled tail is accepted, because it
/// is a normal result of a crash.
fn find_corruption_in_block(block: &[u8]) -> Option<usize> {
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

    fn corrupt_at(manifest: &[u8]) -> Option<u64> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("MANIFEST-000007"), manifest).unwrap();
        check(directory.path()).err().map(|error| error.offset)
    }

    #[test]
    fn a_truncated_or_zero_padded_manifest_is_accepted() {
        let manifest = [record(1, 20), record(1, 0), record(1, 30)].concat();
        for length in 0..=manifest.len() {
            assert_eq!(corrupt_at(&manifest[..length]), None, "cut at {length}");
            assert_eq!(corrupt_at(&[&manifest[..length], &[0; 100]].concat()), None, "zeros from {length}");
        }
    }

    #[test]
    fn corruption_is_detected_after_a_multi_block_record() {
        // The first block ends with padding, because the remaining space is too small for a record header.
        let whole = [record(1, 32_758), vec![0; 3], record(2, 32_761), record(3, 32_761), record(4, 10)].concat();
        assert_eq!(corrupt_at(&whole), None);
        assert_eq!(corrupt_at(&[&whole[..], b"no record"].concat()), Some(whole.len() as u64));
    }
}
