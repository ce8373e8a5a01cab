//! The "sealed" format for small metadata files. Each file consists of magic bytes, the number of the
//! [format](COMMAND_FORMAT), a body and a checksum.

use bytes::{BufMut, Bytes, BytesMut};
use dwell_machine::{COMMAND_FORMAT, UnsupportedFormat};

const MAGIC_BYTES: usize = 8;
const VERSION_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 4;

/// An error returned when a metadata file fails its format or integrity checks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The file is too short to contain the header and checksum.
    #[error("file is too short ({length} bytes)")]
    TooShort {
        /// The length of the file, in bytes.
        length: usize,
    },
    /// The file does not start with the expected magic bytes.
    #[error("file does not start with the expected magic bytes")]
    Magic,
    /// The file is intact, but has an unsupported format.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFormat),
    /// The file has changed since it was written.
    #[error("checksum mismatch (computed {computed:08x}, stored {stored:08x})")]
    Checksum {
        /// The checksum of the current contents.
        computed: u32,
        /// The checksum stored in the file.
        stored: u32,
    },
}

/// The magic bytes that identify one kind of metadata file.
pub(crate) struct Seal {
    pub magic: &'static [u8; MAGIC_BYTES],
}

impl Seal {
    /// Wraps `body` in a checksummed frame.
    pub fn close(&self, body: &[u8]) -> Bytes {
        let mut buffer = BytesMut::with_capacity(MAGIC_BYTES + VERSION_BYTES + body.len() + CHECKSUM_BYTES);
        buffer.put_slice(self.magic);
        buffer.put_u32(COMMAND_FORMAT);
        buffer.put_slice(body);
        let checksum = crc32fast::hash(&buffer);
        buffer.put_u32(checksum);
        buffer.freeze()
    }

    /// Validates the header and checksum of a metadata file, and returns the file's body.
    ///
    /// The checksum is verified first, so that a flipped bit in the version field is not mistaken for another format.
    /// It is reported as corruption instead, which a node can recover from. For this to work, every format version must
    /// end the file with a checksum of the preceding bytes.
    pub fn open(&self, sealed: &Bytes) -> Result<Bytes, SealError> {
        let (format, body) = self.open_any_format(sealed)?;
        UnsupportedFormat::check(format, COMMAND_FORMAT)?;
        Ok(body)
    }

    /// Like [`Seal::open`], but returns the number of the format instead of checking it.
    pub fn open_any_format(&self, sealed: &Bytes) -> Result<(u32, Bytes), SealError> {
        let length = sealed.len();
        let body_start = MAGIC_BYTES + VERSION_BYTES;
        if length < body_start + CHECKSUM_BYTES {
            return Err(SealError::TooShort { length });
        }
        if sealed[..MAGIC_BYTES] != self.magic[..] {
            return Err(SealError::Magic);
        }
        let body_end = length - CHECKSUM_BYTES;
        let computed = crc32fast::hash(&sealed[..body_end]);
        let stored = big_endian(&sealed[body_end..]);
        if computed != stored {
            return Err(SealError::Checksum { computed, stored });
        }
        Ok((big_endian(&sealed[MAGIC_BYTES..body_start]), sealed.slice(body_start..body_end)))
    }
}

fn big_endian(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, tampered};
    use dwell_test_support::stores::resealed;
    use proptest::prelude::*;

    use super::*;

    const SEAL: Seal = Seal { magic: b"DWELLTST" };

    #[test]
    fn a_sealed_frame_round_trips() {
        for body in [&b""[..], b"x", &[0xff; 1000]] {
            assert_eq!(SEAL.open(&SEAL.close(body)).unwrap(), body);
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let sealed = SEAL.close(b"a body");
        for bit in 0..sealed.len() * 8 {
            let mut corrupt = sealed.to_vec();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            let error = SEAL.open(&corrupt.into()).unwrap_err();
            assert!(
                matches!(error, SealError::Magic | SealError::Checksum { .. }),
                "bit {bit}: expected corruption, got {error}"
            );
        }
    }

    #[test]
    fn every_truncation_is_detected() {
        let sealed = SEAL.close(b"a body");
        for length in 0..sealed.len() {
            assert!(SEAL.open(&sealed.slice(..length)).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_wrong_kind_or_format_is_reported() {
        let other_kind = Seal { magic: b"DWELLOTH" }.close(b"a body");
        assert_eq!(SEAL.open(&other_kind), Err(SealError::Magic));
        for found in [1, COMMAND_FORMAT + 1] {
            let unsupported = UnsupportedFormat { found, supported: COMMAND_FORMAT };
            assert_eq!(SEAL.open(&resealed(&SEAL.close(b"a body"), found).into()), Err(unsupported.into()));
        }
    }

    proptest! {
        #![proptest_config(cases(2000))]

        #[test]
        fn only_an_authentic_frame_opens(sealed in tampered(Just(SEAL.close(b"a body")), 12)) {
            if let Ok(body) = decode_within(sealed.len(), Bound::times(1), || SEAL.open(&sealed))? {
                prop_assert_eq!(SEAL.close(&body), sealed);
            }
        }
    }
}
