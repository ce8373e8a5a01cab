//! Selects the part of a message that a consistent-hash exchange hashes.

use crate::command::{Content, DeclareExchange, HashProperty};

/// The source of a message's hash key.
#[derive(Debug)]
pub(super) enum HashKey {
    RoutingKey,
    Header(String),
    MessageId,
    CorrelationId,
    Timestamp,
}

impl HashKey {
    pub fn new(exchange: &DeclareExchange) -> HashKey {
        match exchange.hash_property() {
            HashProperty::Unspecified if exchange.hash_header.is_empty() => HashKey::RoutingKey,
            HashProperty::Unspecified => HashKey::Header(exchange.hash_header.clone()),
            HashProperty::MessageId => HashKey::MessageId,
            HashProperty::CorrelationId => HashKey::CorrelationId,
            HashProperty::Timestamp => HashKey::Timestamp,
        }
    }

    /// Returns the bytes to hash, or `None` if the message lacks the header or property.
    pub fn extract<'a>(&self, routing_key: &'a str, content: Option<&'a Content>) -> Option<&'a [u8]> {
        match self {
            HashKey::RoutingKey => Some(routing_key.as_bytes()),
            HashKey::Header(name) => content?.headers.get(name).map(String::as_bytes),
            HashKey::MessageId => native_or_amqp(&content?.message_id, &content?.properties, MESSAGE_ID),
            HashKey::CorrelationId => native_or_amqp(&content?.correlation_id, &content?.properties, CORRELATION_ID),
            HashKey::Timestamp => amqp_property(&content?.properties, TIMESTAMP),
        }
    }
}

/// Returns an ID from its native field, or else from the AMQP properties. Only the latter can hold a binary ID.
fn native_or_amqp<'a>(native: &'a str, properties: &'a [u8], position: u32) -> Option<&'a [u8]> {
    if native.is_empty() { amqp_property(properties, position) } else { Some(native.as_bytes()) }
}

// Positions in an AMQP 0-9-1 property list.
const HEADERS: u32 = 2;
const DELIVERY_MODE: u32 = 3;
const PRIORITY: u32 = 4;
const CORRELATION_ID: u32 = 5;
const MESSAGE_ID: u32 = 8;
const TIMESTAMP: u32 = 9;

/// Returns the value at position `wanted` in an encoded AMQP property list, or `None` if it is absent or truncated.
fn amqp_property(properties: &[u8], wanted: u32) -> Option<&[u8]> {
    let (flags, mut rest) = properties.split_first_chunk::<2>()?;
    let flags = u16::from_be_bytes(*flags);
    for position in (0..=wanted).filter(|position| flags & (0x8000_u16 >> position) != 0) {
        let (length, data) = match position {
            HEADERS => rest.split_first_chunk::<4>().map(|(length, data)| (u32::from_be_bytes(*length), data))?,
            DELIVERY_MODE | PRIORITY => (1, rest),
            TIMESTAMP => (8, rest),
            _ => rest.split_first().map(|(length, data)| (u32::from(*length), data))?,
        };
        let (value, following) = data.split_at_checked(length as usize)?;
        if position == wanted {
            return Some(value);
        }
        rest = following;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amqp_properties_are_found_unless_absent_or_truncated() {
        // The content type, headers, delivery mode, message ID and timestamp are set.
        let properties = b"\xb0\xc0\x01t\0\0\0\x03\x01hV\x02\x02\xff\xfe12345678";
        assert_eq!(amqp_property(properties, MESSAGE_ID), Some(&b"\xff\xfe"[..]));
        assert_eq!(amqp_property(properties, TIMESTAMP), Some(&b"12345678"[..]));
        assert_eq!(amqp_property(properties, CORRELATION_ID), None);
        assert!((0..properties.len()).all(|length| amqp_property(&properties[..length], TIMESTAMP).is_none()));
    }
}
