//! RocksDB blob files. All integers are little-endian.
//!
//! ```text
//! header  u32 magic | u32 version | u32 column family | u8 flags | u8 compression | 16 bytes expiration range
//! record  u64 key length | u64 value length | u64 expiration | u32 header CRC | u32 blob CRC | key | value
//! footer  u32 magic | u64 record count | 16 bytes expiration range | u32 CRC
//! ```

use bytes::Buf as _;
use crc32c::{crc32c, crc32c_append};

use super::error::{VerifyErrorKind, ensure};
use super::input::{Input, masked};

/// The expected start of a blob file header: version 1, the messages column family, no TTL, and LZ4. The remaining
/// header bytes are zero. The header has no checksum, so it is compared with this constant instead.
const HEADER_PREFIX: [u8; 14] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 4];
const HEADER_BYTES: u64 = 30;
const RECORD_HEADER_BYTES: u64 = 32;
const FOOTER_BYTES: u64 = 32;

/// Verifies the next part of the file: the header, a record or the footer.
pub(super) fn verify_next(input: &mut Input) -> Result<(), VerifyErrorKind> {
    let offset = input.offset();
    if offset == 0 {
        let rest = input.read(HEADER_BYTES)?.strip_prefix(&HEADER_PREFIX);
        ensure(rest == Some(&[0; 16]), "blob file header", offset)?;
    } else if input.remaining() == FOOTER_BYTES {
        let (fields, mut checksum) = input.read(FOOTER_BYTES)?.split_at(28);
        return ensure(checksum.get_u32_le() == masked(crc32c(fields)), "blob file footer", offset);
    } else {
        verify_record(input)?;
    }
    ensure(input.remaining() >= FOOTER_BYTES, "blob file footer", input.offset())
}

fn verify_record(input: &mut Input) -> Result<(), VerifyErrorKind> {
    let offset = input.offset();
    let (mut fields, mut checksums) = input.read(RECORD_HEADER_BYTES)?.split_at(24);
    ensure(checksums.get_u32_le() == masked(crc32c(fields)), "blob header", offset)?;
    let length = fields.get_u64_le().saturating_add(fields.get_u64_le());
    let expected = checksums.get_u32_le();
    let mut actual = 0;
    input.consume(length, |chunk| actual = crc32c_append(actual, chunk))?;
    ensure(masked(actual) == expected, "blob", offset)
}
