//! The encoding of stored records: a version byte followed by a protobuf message.

use bytes::Bytes;
use prost::Message;

/// The version of the value encoding, stored in the first byte of every value.
pub(crate) const RECORD_VERSION: u8 = 1;

/// Returns the encoded length of a record, including the version byte.
pub(crate) fn encoded_len(record: &impl Message) -> usize {
    1 + record.encoded_len()
}

/// Encodes a record for storage, including the version byte.
pub(crate) fn encode(record: &impl Message) -> Bytes {
    let mut buffer = Vec::with_capacity(encoded_len(record));
    buffer.push(RECORD_VERSION);
    record.encode_raw(&mut buffer);
    buffer.into()
}
