//! The ID at the start of every message body.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// The size of an encoded message ID, in bytes.
pub const MESSAGE_ID_BYTES: usize = 28;

/// The identifier of a generated message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageId {
    /// The run ID, which distinguishes this run's messages from any others in the queue.
    pub run: u64,
    /// The index of the producer that published the message.
    pub producer: u32,
    /// The sequence number, starting at 0 for each producer.
    pub number: u64,
    /// The due time, or the publish time if the message has no delay, in microseconds since the Unix epoch.
    pub at_us: u64,
}

impl MessageId {
    /// Builds a body of `size` bytes (at least [`MESSAGE_ID_BYTES`]) that starts with this ID.
    pub fn body(&self, size: usize) -> Bytes {
        let size = size.max(MESSAGE_ID_BYTES);
        let mut body = BytesMut::with_capacity(size);
        body.put_u64(self.run);
        body.put_u32(self.producer);
        body.put_u64(self.number);
        body.put_u64(self.at_us);
        // Pad with pseudorandom bytes so that no broker benefits from compression.
        let mut filler = self.number ^ (u64::from(self.producer) << 40) ^ 0x9E37_79B9_7F4A_7C15;
        while body.len() < size {
            filler ^= filler << 13;
            filler ^= filler >> 7;
            filler ^= filler << 17;
            let bytes = filler.to_be_bytes();
            body.put_slice(&bytes[..bytes.len().min(size - body.len())]);
        }
        body.freeze()
    }

    /// Parses the ID at the start of `body`. Returns `None` if the body is too short.
    pub fn parse(mut body: &[u8]) -> Option<MessageId> {
        if body.len() < MESSAGE_ID_BYTES {
            return None;
        }
        let run = body.get_u64();
        let producer = body.get_u32();
        Some(MessageId { run, producer, number: body.get_u64(), at_us: body.get_u64() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_at_any_body_size() {
        let id = MessageId { run: 1, producer: 2, number: 3, at_us: 4 };
        for size in [MESSAGE_ID_BYTES, 29, 36, 100, 1024] {
            let body = id.body(size);
            assert_eq!((body.len(), MessageId::parse(&body)), (size, Some(id)));
        }
        assert_eq!(MessageId::parse(b"something else"), None);
    }

    #[test]
    fn bodies_differ_and_do_not_repeat_themselves() {
        let body = |number| MessageId { run: 1, producer: 2, number, at_us: 4 }.body(1024);
        assert_ne!(body(1)[MESSAGE_ID_BYTES..], body(2)[MESSAGE_ID_BYTES..]);
        let first = body(1);
        let words: std::collections::BTreeSet<&[u8]> = first[MESSAGE_ID_BYTES..].chunks(8).collect();
        assert_eq!(words.len(), (1024 - MESSAGE_ID_BYTES).div_ceil(8));
    }
}
