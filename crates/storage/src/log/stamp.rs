//! The log ID, a random value that identifies a Raft log and is appended to every write batch.

use std::hash::{BuildHasher, Hasher, RandomState};

/// The length of a [`Stamp`], in bytes.
pub(super) const STAMP_LENGTH: usize = 16;

/// The random ID of a Raft log, appended to every write batch. The ID never leaves the node, so an attacker cannot
/// craft a message body that looks like a valid batch.
pub(super) type Stamp = [u8; STAMP_LENGTH];

/// Generates an unpredictable log ID. The randomness comes from the standard library's hasher, which is seeded by the
/// operating system.
pub(super) fn random_stamp() -> Stamp {
    let mut stamp = [0; STAMP_LENGTH];
    for half in stamp.chunks_mut(8) {
        half.copy_from_slice(&RandomState::new().build_hasher().finish().to_be_bytes());
    }
    stamp
}
