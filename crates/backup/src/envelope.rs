//! Compresses, encrypts and checks objects.
//!
//! An object consists of magic bytes, a format number, a body and a CRC-32. The body is an LZ4 block. In an encrypted
//! repository, it is a random salt followed by that block in AES-256-GCM, with a key that HKDF-SHA256 derives from the
//! salt. Both the checksum and the authentication tag cover the repository's ID and the object's name.

use std::path::Path;
use std::{fmt, fs};

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hkdf, hmac};

use crate::error::{Error, Result};

const MAGIC: &[u8] = b"DWELLOBJ";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
const KEY_BYTES_MIN: usize = 32;
/// The maximum uncompressed size of an object.
const CONTENT_BYTES_MAX: usize = 256 << 20;
/// The maximum stored size of an object, which allows for incompressible contents.
pub(crate) const STORED_BYTES_MAX: usize = CONTENT_BYTES_MAX + CONTENT_BYTES_MAX / 8;

/// The secret that a repository is encrypted with.
#[derive(Clone)]
pub struct Key(hkdf::Prk);

impl Key {
    /// Reads a key file. Whitespace around a textual key is ignored.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or if the key is shorter than 32 bytes.
    pub fn read(path: &Path) -> Result<Key> {
        let invalid = |reason| Error::Key { path: path.to_owned(), reason };
        let contents = fs::read(path).map_err(|error| invalid(error.to_string()))?;
        let secret = if contents.is_ascii() { contents.trim_ascii() } else { &contents };
        let length = secret.len();
        if length < KEY_BYTES_MIN {
            return Err(invalid(format!(
                "the key must have at least {KEY_BYTES_MIN} bytes (got {length}); use `openssl rand -hex 32`"
            )));
        }
        Ok(Key::new(secret))
    }

    pub(crate) fn new(secret: &[u8]) -> Key {
        Key(hkdf::Salt::new(hkdf::HKDF_SHA256, MAGIC).extract(secret))
    }

    fn cipher(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let key = self.0.expand(&[b"object", salt], &AES_256_GCM).expect("one key is within HKDF's limit").into();
        // The nonce can be constant because each derived key encrypts only once.
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }

    fn sign(&self, purpose: &[&[u8]], data: &[u8]) -> Bytes {
        let key = self.0.expand(purpose, hmac::HMAC_SHA256).expect("one key is within HKDF's limit").into();
        Bytes::copy_from_slice(hmac::sign(&key, data).as_ref())
    }

    /// Returns a value that identifies this key within one repository, without revealing it.
    pub(crate) fn check(&self, repository_id: &[u8]) -> Bytes {
        self.sign(&[b"check"], repository_id)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Key").finish_non_exhaustive()
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::Random)?;
    Ok(bytes)
}

/// The encoding of one repository's objects.
#[derive(Default)]
pub(crate) struct Envelope {
    pub repository_id: Bytes,
    pub key: Option<Key>,
}

impl Envelope {
    /// Returns the hash that names a chunk. It is keyed so that a name cannot confirm a guess of encrypted contents.
    pub fn hash(&self, contents: &[u8]) -> Bytes {
        match &self.key {
            Some(key) => key.sign(&[b"chunk", &self.repository_id], contents),
            None => Bytes::copy_from_slice(digest::digest(&digest::SHA256, contents).as_ref()),
        }
    }

    /// Encodes the object `name`. `url` is used only in errors.
    pub fn seal(&self, name: &str, url: &str, contents: &[u8]) -> Result<Vec<u8>> {
        let too_large =
            || Error::TooLarge { object: url.to_owned(), size_bytes: contents.len(), max: CONTENT_BYTES_MAX };
        if contents.len() > CONTENT_BYTES_MAX {
            return Err(too_large());
        }
        let context = self.context(name);
        let salt = if self.key.is_some() { random::<SALT_BYTES>()?.to_vec() } else { Vec::new() };
        let size = (contents.len() as u32).to_le_bytes();
        let header = [MAGIC, &[VERSION], &salt, &size].concat();
        // Objects are large, so each step works in the buffer that is sent.
        let mut stored = vec![0; header.len() + lz4_flex::block::get_maximum_output_size(contents.len())];
        stored[..header.len()].copy_from_slice(&header);
        let compressed = lz4_flex::block::compress_into(contents, &mut stored[header.len()..]);
        stored.truncate(header.len() + compressed.map_err(|_| too_large())?);
        if let Some(key) = &self.key {
            let (cipher, nonce) = key.cipher(&salt);
            let block = &mut stored[header.len() - size.len()..];
            let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(&context), block).map_err(|_| too_large())?;
            stored.extend_from_slice(tag.as_ref());
        }
        let checksum = checksum(&[&context, &stored]);
        stored.extend(checksum);
        Ok(stored)
    }

    /// Checks and decodes the object `name`. `url` is used only in errors.
    pub fn open(&self, name: &str, url: &str, mut stored: Vec<u8>) -> Result<Bytes> {
        let corrupt = |reason: &str| Error::Corrupt { object: url.to_owned(), reason: reason.to_owned() };
        let truncated = || corrupt("it is truncated");
        let context = self.context(name);
        let (checked, expected) = stored.split_last_chunk_mut().ok_or_else(truncated)?;
        if checksum(&[&context, checked]) != *expected {
            return Err(corrupt("checksum mismatch"));
        }
        let (header, mut block) = checked.split_at_mut_checked(MAGIC.len() + 1).ok_or_else(truncated)?;
        match header.strip_prefix(MAGIC) {
            Some([VERSION]) => {}
            Some(&[version]) => return Err(Error::Unsupported { object: url.to_owned(), version }),
            _ => return Err(corrupt("wrong magic bytes")),
        }
        if let Some(key) = &self.key {
            let (salt, encrypted) = block.split_at_mut_checked(SALT_BYTES).ok_or_else(truncated)?;
            let (cipher, nonce) = key.cipher(salt);
            block = cipher
                .open_in_place(nonce, Aad::from(&context), encrypted)
                .map_err(|_| corrupt("authentication failed"))?;
        }
        let (size, compressed) = block.split_first_chunk().ok_or_else(truncated)?;
        let size = u32::from_le_bytes(*size) as usize;
        if size > CONTENT_BYTES_MAX {
            return Err(corrupt("it is too large"));
        }
        lz4_flex::block::decompress(compressed, size).map(Bytes::from).map_err(|error| corrupt(&error.to_string()))
    }

    fn context(&self, name: &str) -> Vec<u8> {
        [&self.repository_id, name.as_bytes()].concat()
    }
}

fn checksum(parts: &[&[u8]]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope(id: &'static str, encrypted: bool) -> Envelope {
        Envelope { repository_id: id.into(), key: encrypted.then(|| Key::new(b"key")) }
    }

    #[test]
    fn a_changed_renamed_or_foreign_object_is_refused() {
        for encrypted in [false, true] {
            let own = envelope("own", encrypted);
            let stored = own.seal("a", "", b"secret").unwrap();
            assert_eq!(own.open("a", "", stored.clone()).unwrap(), "secret");
            assert_eq!(stored.windows(6).any(|window| window == b"secret"), !encrypted);
            assert!(own.open("b", "", stored.clone()).is_err());
            assert!(envelope("other", encrypted).open("a", "", stored.clone()).is_err());
            for offset in 0..stored.len() {
                let mut changed = stored.clone();
                changed[offset] ^= 1;
                assert!(own.open("a", "", changed).is_err());
                assert!(own.open("a", "", stored[..offset].to_vec()).is_err());
            }
        }
    }

    #[test]
    fn a_forged_checksum_does_not_defeat_encryption() {
        let own = envelope("own", true);
        let mut renamed = own.seal("a", "", b"secret").unwrap();
        renamed.truncate(renamed.len() - 4);
        renamed.extend(checksum(&[&own.context("b"), &renamed]));
        assert!(own.open("b", "", renamed).is_err());
        let unencrypted = envelope("own", false).seal("a", "", &random::<99>().unwrap()).unwrap();
        assert!(own.open("a", "", unencrypted).is_err());
    }
}
