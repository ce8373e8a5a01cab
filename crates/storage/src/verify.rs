//! Verifies RocksDB files against the checksums that RocksDB embedded when it wrote them.
//!
//! A checksum computed from a file on disk can only detect later changes. The embedded checksums are computed in memory
//! before the write, so they also reveal earlier corruption.
//!
//! This module parses the file formats itself, because neither alternative works: the `rocksdb` crate does not
//! expose `VerifyChecksum`, and iterators skip filter blocks, shadowed blobs and cached blocks. Only the formats
//! configured in `state::options` are supported.

mod blob;
mod error;
mod input;
mod manifest;
pub mod manifest_framing;
mod table;

use std::path::{Path, PathBuf};

use input::Input;

pub use error::{VerifyError, VerifyErrorKind};
pub(crate) use table::EntryCounts;

/// The length and CRC-32 of the bytes that were verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileSummary {
    pub length: u64,
    pub crc32: u32,
}

/// An incremental verifier for one RocksDB file. It holds only one block in memory at a time.
pub(crate) struct FileVerifier {
    path: PathBuf,
    input: Input,
    format: Format,
}

enum Format {
    Table(table::Layout),
    Blob,
    Manifest {
        is_live: bool,
    },
    /// A file without embedded checksums.
    Opaque,
}

/// Verifies an entire file in one pass.
pub(crate) fn verify_file(path: &Path) -> Result<FileSummary, VerifyError> {
    let mut verifier = FileVerifier::open(path)?;
    verifier.advance(u64::MAX)?;
    Ok(verifier.summary())
}

/// Reads the entry counts of a table file. This takes three small reads.
pub(crate) fn read_entry_counts(path: &Path) -> Result<EntryCounts, VerifyError> {
    let read = || table::entry_counts(&Input::open(path)?);
    read().map_err(|kind| VerifyError { path: path.to_owned(), kind })
}

impl FileVerifier {
    /// Opens a file for verification. The format is inferred from the file name.
    pub fn open(path: &Path) -> Result<FileVerifier, VerifyError> {
        let open = || {
            let input = Input::open(path)?;
            let format = match path.file_name().unwrap_or_default().to_string_lossy() {
                name if name.ends_with(".sst") => Format::Table(table::Layout::read(&input)?),
                name if name.ends_with(".blob") => Format::Blob,
                name if name.starts_with("MANIFEST-") => Format::Manifest { is_live: false },
                _ => Format::Opaque,
            };
            Ok(FileVerifier { path: path.to_owned(), input, format })
        };
        open().map_err(|kind| VerifyError { path: path.to_owned(), kind })
    }

    /// Allows the last record of a manifest to be incomplete, because an open database may still be appending to the
    /// file.
    pub fn allow_appends(&mut self) {
        if let Format::Manifest { is_live } = &mut self.format {
            *is_live = true;
        }
    }

    /// Evicts the file from the operating system's page cache, because a cached copy would hide corruption on the disk.
    pub fn evict_page_cache(&self) {
        self.input.evict_page_cache();
    }

    /// Verifies the next chunk of the file. The chunk size is `bytes`, rounded up to a whole block. Returns `true` at
    /// the end of the file.
    pub fn advance(&mut self, bytes: u64) -> Result<bool, VerifyError> {
        let input = &mut self.input;
        let until = input.offset().saturating_add(bytes);
        loop {
            let verified = match &mut self.format {
                Format::Table(layout) => layout.verify_next(input),
                Format::Blob => blob::verify_next(input),
                Format::Manifest { is_live } => manifest::verify_next(input, *is_live),
                Format::Opaque => input.consume(input.remaining(), |_| {}),
            };
            verified.map_err(|kind| VerifyError { path: self.path.clone(), kind })?;
            if input.remaining() == 0 || input.offset() >= until {
                return Ok(input.remaining() == 0);
            }
        }
    }

    /// Returns the length and checksum of the data verified so far.
    pub fn summary(&self) -> FileSummary {
        FileSummary { length: self.input.offset(), crc32: self.input.crc32() }
    }
}
