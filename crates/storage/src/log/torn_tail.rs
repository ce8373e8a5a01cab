//! Distinguishes a torn last write from corruption, before raft-engine truncates the last file.
//!
//! A write torn by a crash was never acknowledged, so it is safe to discard. However, raft-engine truncates at the
//! first invalid record, so a single flipped bit would silently drop all later entries, including acknowledged ones.
//! This module therefore runs first and scans the last file in each of raft-engine's two queues. The file is corrupt if
//! an invalid record is followed anywhere by a valid record that belongs to this log.
//!
//! File headers are also checked first. They have no checksum, and raft-engine 0.4 may abort the process on a corrupt
//! one.
//!
//! The scan depends on version 2 of raft-engine's file format: a header (magic, u64 version, u64 alignment) followed by
//! records of the form
//! `{ u56 length | u8 compression | u64 footer offset } { entries, crc32 } { footer, crc32 ^ file number }`,
//! where the footer ends with the last key and value added to the batch. Integers are big-endian and checksums are
//! little-endian. The corruption tests fail if this layout changes.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::error::LogError;
use super::stamp::{STAMP_LENGTH, Stamp};
use crate::file::file_names;

const FILE_MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const FILE_VERSION: u64 = 2;
pub(super) const FILE_HEADER: usize = FILE_MAGIC.len() + 16;
const RECORD_HEADER: usize = 16;
const CHECKSUM: usize = 4;

/// Checks the header of every log file, and the contents of the newest `.raftlog` and `.rewrite` files. Fails on any
/// corruption except a torn write at the end of those newest files.
pub(super) fn check(directory: &Path, stamp: &Stamp) -> Result<(), LogError> {
    let failed = |error| LogError::open(directory, error);
    // raft-engine creates the records in `.rewrite` files itself, so they do not contain the log ID.
    for (suffix, stamp) in [(".raftlog", Some(stamp)), (".rewrite", None)] {
        let files = numbered_files(directory, suffix).map_err(failed)?;
        for (_, path) in &files {
            if has_corrupt_header(path).map_err(failed)? {
                return Err(LogError::Corrupt(format!("{} has a corrupt header", path.display())));
            }
        }
        let Some((number, path)) = files.iter().max() else { continue };
        let bytes = fs::read(path).map_err(failed)?;
        if let Some(corruption) = find_corruption(&bytes, *number as u32, stamp) {
            return Err(LogError::Corrupt(format!(
                "{} is corrupt at byte {}, followed by a valid record at byte {}",
                path.display(),
                corruption.broken_at,
                corruption.whole_at
            )));
        }
    }
    Ok(())
}

#[derive(Debug, PartialEq)]
struct Corruption {
    broken_at: usize,
    whole_at: usize,
}

pub(super) fn numbered_files(directory: &Path, suffix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let numbered = |name: &String| Some((name.strip_suffix(suffix)?.parse().ok()?, directory.join(name)));
    Ok(file_names(directory)?.iter().filter_map(numbered).collect())
}

/// Returns the bytes that follow the magic number and version, or `None` if the file lacks that prefix.
fn after_version(file: &[u8]) -> Option<&[u8]> {
    file.strip_prefix(FILE_MAGIC)?.strip_prefix(&FILE_VERSION.to_be_bytes())
}

/// Returns `true` if a log file has a valid magic number and version, but the rest of its header contains nonzero
/// bytes. An invalid magic number or version is not reported here, because it may be due to a torn write, which
/// raft-engine handles.
fn has_corrupt_header(path: &Path) -> io::Result<bool> {
    let mut header = Vec::new();
    File::open(path)?.take(FILE_HEADER as u64).read_to_end(&mut header)?;
    Ok(after_version(&header).is_some_and(|rest| rest.iter().any(|byte| *byte != 0)))
}

fn find_corruption(file: &[u8], signature: u32, stamp: Option<&Stamp>) -> Option<Corruption> {
    let mut broken_at = 0;
    if after_version(file).is_some() {
        broken_at = FILE_HEADER;
        while let Some(length) = record_length(file.get(broken_at..)?, signature, None) {
            broken_at += length;
        }
    }
    (broken_at + 1..file.len())
        .find(|start| record_length(&file[*start..], signature, stamp).is_some())
        .map(|whole_at| Corruption { broken_at, whole_at })
}

/// Returns the length of the record at the start of `bytes`, if it is complete and valid. If a log ID (`stamp`) is
/// given, the record must end with that ID.
///
/// `signature` is the file number. It is part of the checksum, so stale records in a recycled file are rejected.
fn record_length(bytes: &[u8], signature: u32, stamp: Option<&Stamp>) -> Option<usize> {
    let (length, rest) = bytes.split_first_chunk::<8>()?;
    let (footer_offset, _) = rest.split_first_chunk::<8>()?;
    let compression = length[7];
    let length = u64::from_be_bytes(*length) >> 8;
    let footer_offset = u64::from_be_bytes(*footer_offset);
    if compression > 1 || length > bytes.len() as u64 || footer_offset > length || footer_offset < RECORD_HEADER as u64
    {
        return None;
    }
    // The casts are lossless, because both values are at most `bytes.len()`.
    let length = length as usize;
    let footer_offset = footer_offset as usize;
    let (footer, checksum) = bytes[footer_offset..length].split_last_chunk::<CHECKSUM>()?;
    // Compare the log ID first, because that is much cheaper than computing the checksum. This matters because the
    // function is called for every byte offset in a torn write.
    if stamp.is_some_and(|stamp| footer.len() <= STAMP_LENGTH || !footer.ends_with(stamp)) {
        return None;
    }
    (!footer.is_empty() && crc32fast::hash(footer) ^ signature == u32::from_le_bytes(*checksum)).then_some(length)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use dwell_test_support::decoding::{Bound, cases, decode_within, tampered};
    use proptest::prelude::*;

    use super::*;

    const STAMP: Stamp = [9; STAMP_LENGTH];

    fn record(entries: &[u8], signature: u32) -> Vec<u8> {
        let mut footer = b"items".to_vec();
        footer.extend_from_slice(&STAMP);
        let footer_offset = RECORD_HEADER + entries.len() + CHECKSUM;
        let length = footer_offset + footer.len() + CHECKSUM;
        let mut bytes = ((length as u64) << 8).to_be_bytes().to_vec();
        bytes.extend_from_slice(&(footer_offset as u64).to_be_bytes());
        bytes.extend_from_slice(entries);
        bytes.extend_from_slice(&crc32fast::hash(entries).to_le_bytes());
        bytes.extend_from_slice(&footer);
        bytes.extend_from_slice(&(crc32fast::hash(&footer) ^ signature).to_le_bytes());
        bytes
    }

    fn file(records: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = FILE_MAGIC.to_vec();
        bytes.extend_from_slice(&FILE_VERSION.to_be_bytes());
        bytes.extend_from_slice(&[0; 8]);
        records.iter().for_each(|record| bytes.extend_from_slice(record));
        bytes
    }

    #[test]
    fn complete_and_torn_files_are_accepted() {
        let bytes = file(&[record(b"one", 7), record(b"two", 7)]);
        for length in 0..=bytes.len() {
            assert_eq!(find_corruption(&bytes[..length], 7, Some(&STAMP)), None, "cut at {length}");
        }
        let mut padded = bytes.clone();
        padded.resize(bytes.len() + 10_000, 0);
        assert_eq!(find_corruption(&padded, 7, Some(&STAMP)), None);
    }

    #[test]
    fn a_flipped_header_or_footer_bit_before_a_valid_record_is_corruption() {
        let first = record(b"one", 7);
        let bytes = file(&[first.clone(), record(b"two", 7)]);
        let entries = FILE_HEADER + RECORD_HEADER..FILE_HEADER + RECORD_HEADER + 3 + CHECKSUM;
        for position in FILE_HEADER..FILE_HEADER + first.len() {
            // Corruption inside an entry leaves the record's framing intact, so it is detected only when the entry is
            // read.
            if entries.contains(&position) {
                continue;
            }
            let mut corrupt = bytes.clone();
            corrupt[position] ^= 0x80;
            let corruption = find_corruption(&corrupt, 7, Some(&STAMP)).expect("corruption should be detected");
            assert_eq!(
                corruption,
                Corruption { broken_at: FILE_HEADER, whole_at: FILE_HEADER + first.len() },
                "byte {position}"
            );
        }
    }

    #[test]
    fn stale_records_in_a_recycled_file_are_ignored() {
        let bytes = file(&[record(b"one", 7), record(b"old", 3), record(b"older", 3)]);
        assert_eq!(find_corruption(&bytes, 7, Some(&STAMP)), None);
    }

    #[test]
    fn a_forged_record_inside_a_torn_write_is_not_corruption() {
        let mut forged = record(b"forged", 7);
        let stamp_at = forged.len() - CHECKSUM - STAMP_LENGTH;
        forged[stamp_at] ^= 1;
        let footer_at = forged.len() - CHECKSUM - STAMP_LENGTH - 5;
        let end = forged.len() - CHECKSUM;
        let checksum = (crc32fast::hash(&forged[footer_at..end]) ^ 7).to_le_bytes();
        forged[end..].copy_from_slice(&checksum);
        assert!(record_length(&forged, 7, None).is_some(), "the record should be valid apart from its stamp");

        let torn = record(&forged, 7);
        let bytes = file(&[record(b"one", 7), torn[..torn.len() - 1].to_vec()]);
        assert_eq!(find_corruption(&bytes, 7, Some(&STAMP)), None);
    }

    proptest! {
        #![proptest_config(cases(2000))]

        #[test]
        fn corruption_offsets_lie_within_a_tampered_file(
            file in tampered(Just(Bytes::from(file(&[record(b"one", 7), record(b"two", 7)]))), FILE_HEADER),
            stamped in any::<bool>(),
        ) {
            let stamp = stamped.then_some(&STAMP);
            let found = decode_within(file.len(), Bound::times(1), || find_corruption(&file, 7, stamp))?;
            if let Some(Corruption { broken_at, whole_at }) = found {
                prop_assert!(broken_at < whole_at && whole_at < file.len());
            }
        }
    }
}
