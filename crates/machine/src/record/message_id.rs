//! The rows of the index of messages by their ID.

use prost::Message;
use sha2::{Digest as _, Sha256};

use super::message::{MessageRecord, Ticket};

/// The first 128 bits of the SHA-256 hash of a message ID.
///
/// Anyone can craft an ID with the same [hash](crate::store::key::hash) as another, but not one with the same digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IdDigest {
    high: u64,
    low: u64,
}

impl IdDigest {
    pub fn of(message_id: &str) -> IdDigest {
        let hash: [u8; 32] = Sha256::digest(message_id).into();
        let (words, _) = hash.as_chunks();
        IdDigest { high: u64::from_be_bytes(words[0]), low: u64::from_be_bytes(words[1]) }
    }
}

/// A row of [`crate::Table::MessageIds`]. It identifies a message, and holds the place at which it was first stored.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct IdRecord {
    #[prost(fixed64, tag = "1")]
    digest_high: u64,
    #[prost(fixed64, tag = "2")]
    digest_low: u64,
    /// The original due time.
    #[prost(uint64, tag = "3")]
    pub due_at_ms: u64,
    #[prost(uint32, tag = "4")]
    pub priority: u32,
    /// See [`MessageRecord::rank_offset`].
    #[prost(uint64, tag = "5")]
    pub rank_offset: u64,
    /// Whether the key of the message's record lacks the due time.
    #[prost(bool, tag = "6")]
    is_in_publish_order: bool,
    /// The [conflict fields](MessageRecord::conflict_fields) of a message that has a conflict action, and is therefore
    /// likely to be replaced.
    #[prost(message, optional, boxed, tag = "7")]
    pub conflict_fields: Option<Box<MessageRecord>>,
}

impl IdRecord {
    /// Creates the row of a new message.
    pub fn new(message: &MessageRecord, ticket: &Ticket) -> IdRecord {
        debug_assert!([0, message.due_at_ms].contains(&ticket.key_due_ms), "a record is keyed by its own due time");
        let digest = IdDigest::of(&message.content.message_id);
        IdRecord {
            digest_high: digest.high,
            digest_low: digest.low,
            due_at_ms: message.due_at_ms,
            priority: message.priority,
            rank_offset: message.rank_offset,
            is_in_publish_order: ticket.key_due_ms == 0,
            conflict_fields: message.conflict_action.map(|_| Box::new(message.conflict_fields())),
        }
    }

    pub fn digest(&self) -> IdDigest {
        IdDigest { high: self.digest_high, low: self.digest_low }
    }

    /// Returns the message's [`Ticket::key_due_ms`].
    pub fn key_due_ms(&self) -> u64 {
        if self.is_in_publish_order { 0 } else { self.due_at_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_the_start_of_the_sha_256_hash() {
        assert_eq!(IdDigest::of("abc"), IdDigest { high: 0xba78_16bf_8f01_cfea, low: 0x4141_40de_5dae_2223 });
    }
}
