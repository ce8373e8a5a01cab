//! Verifies RocksDB files against the checksums that RocksDB embedded when it wrote them.
//!
//! A checksum taken from a file on disk only proves that the file has not changed since. The embedded checksums are computed in
//! memory before the write, so they also reveal earlier corruption.
//!
//! This module parses the file formats because RocksDB offers no alternative. The binding does not expose `VerifyChecksum`, an
//! iterator skips filter blocks, shadowed blobs and cached blocks, and files written by Dwell 0.1.0 have no whole-file checksums.
//! Only the formats that `state::options` selects are supported.

mod blob;
mod error;
mod input;
mod manifest;
mod table;

use std::path::{Path, PathBuf};

pub use error::{VerifyError, VerifyErrorKind};
use input::Input;

/// The length and CRC-32 of the bytes that were verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileSummary {
    pub length: u64,
    pub crc32: u32,
}

/// An incremental verification of one file. Holds one block of the file in memory at a time.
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

/// Verifies a complete file.
pub(crate) fn verify_file(path: &Path) -> Result<FileSummary, VerifyError> {
    let mut verifier = FileVerifier::open(path)?;
    verifier.advance(u64::MAX)?;
    Ok(verifier.summary())
}

impl FileVerifier {
    /// Opens a file, whose name determines the format.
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

    /// Accepts an incomplete last record in a manifest, to which an open database may be appending.
    pub fn allow_appends(&mut self) {
        if let Format::Manifest { is_live } = &mut self.format {
            *is_live = true;
        }
    }

    /// Asks the operating system to drop its cached copy of the file, which would mask corruption on the disk.
    pub fn evict_page_cache(&self) {
        self.input.evict_page_cache();
    }

    /// Verifies about `bytes` more bytes, rounded up to a whole block. Returns `true` at the end of the file.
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

    /// Returns the length and checksum of the part verified so far.
    pub fn summary(&self) -> FileSummary {
        FileSummary { length: self.input.offset(), crc32: self.input.crc32() }
    }
}
