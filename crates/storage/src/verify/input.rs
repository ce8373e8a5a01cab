//! A sequential reader for the file being verified.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::error::{VerifyErrorKind, ensure};

const BUFFER_BYTES: u64 = 256 << 10;

/// A file reader that computes the CRC-32 of the bytes it returns, so that a snapshot's checksum covers exactly the
/// bytes that were verified.
pub(super) struct Input {
    reader: BufReader<File>,
    /// The file's length when it was opened.
    length: u64,
    offset: u64,
    hasher: crc32fast::Hasher,
    block: Vec<u8>,
}

impl Input {
    pub fn open(path: &Path) -> io::Result<Input> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let reader = BufReader::with_capacity(length.min(BUFFER_BYTES) as usize, file);
        Ok(Input { reader, length, offset: 0, hasher: crc32fast::Hasher::new(), block: Vec::new() })
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    pub fn remaining(&self) -> u64 {
        self.length - self.offset
    }

    pub fn crc32(&self) -> u32 {
        self.hasher.clone().finalize()
    }

    pub fn evict_page_cache(&self) {
        // Evicting the file from the page cache is best effort. If it fails, the cached copy is verified instead.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(self.reader.get_ref(), 0, None, rustix::fs::Advice::DontNeed);
    }

    /// Passes the next `length` bytes to `visit`, in chunks.
    pub fn consume(&mut self, length: u64, mut visit: impl FnMut(&[u8])) -> Result<(), VerifyErrorKind> {
        ensure(length <= self.remaining(), "end of file", self.length)?;
        let end = self.offset + length;
        while self.offset < end {
            let buffered = self.reader.fill_buf()?;
            let count = (buffered.len() as u64).min(end - self.offset) as usize;
            ensure(count > 0, "end of file", self.offset)?;
            self.hasher.update(&buffered[..count]);
            visit(&buffered[..count]);
            self.reader.consume(count);
            self.offset += count as u64;
        }
        Ok(())
    }

    /// Returns the next `length` bytes.
    pub fn read(&mut self, length: u64) -> Result<&[u8], VerifyErrorKind> {
        let mut block = std::mem::take(&mut self.block);
        block.clear();
        self.consume(length, |chunk| block.extend_from_slice(chunk))?;
        self.block = block;
        Ok(&self.block)
    }

    /// Reads `length` bytes at `offset` without changing the read position.
    pub fn read_at(&self, offset: u64, length: u64) -> Result<Vec<u8>, VerifyErrorKind> {
        ensure(offset.saturating_add(length) <= self.length, "end of file", self.length)?;
        let mut bytes = vec![0; length as usize];
        self.reader.get_ref().read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }
}

/// Converts a CRC-32C to the masked form that RocksDB stores.
pub(super) fn masked(crc32c: u32) -> u32 {
    crc32c.rotate_right(15).wrapping_add(0xa282_ead8)
}
