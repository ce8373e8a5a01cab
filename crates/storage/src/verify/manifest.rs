//! Verifies RocksDB manifests. A manifest consists of 32 KiB blocks, each of which contains records of the form `u32
//! CRC | u16 length | u8 type | data`. Integers are little-endian.

use bytes::Buf as _;
use crc32c::crc32c;

use super::error::{VerifyErrorKind, ensure};
use super::input::{Input, masked};

const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;

/// Verifies the next block of a manifest.
///
/// An incomplete last record is an error unless the database is open (`is_live`). This is stricter than RocksDB, which
/// always ignores such a record. Without this check, a corrupt record length could silently roll back the database.
pub(super) fn verify_next(input: &mut Input, is_live: bool) -> Result<(), VerifyErrorKind> {
    let length = input.remaining().min(BLOCK_BYTES);
    let end = input.offset() + length;
    let is_full = length == BLOCK_BYTES;
    let mut rest = input.read(length)?;
    while rest.len() >= HEADER_BYTES {
        let offset = end - rest.len() as u64;
        let expected = rest.get_u32_le();
        let data_bytes = usize::from(rest.get_u16_le());
        // The checksum covers the type and the data.
        let Some((record, next)) = rest.split_at_checked(1 + data_bytes) else {
            return ensure(is_live && !is_full, "manifest record", offset);
        };
        ensure(masked(crc32c(record)) == expected, "manifest record", offset)?;
        rest = next;
    }
    // A full block may end with padding.
    ensure(rest.is_empty() || is_full || is_live, "manifest record", end - rest.len() as u64)
}
