//! Conversion between the sections of AMQP 1.0 and Dwell messages.
//!
//! A published message is converted to 0-9-1 content, so that its headers mean the same in both versions and other
//! protocols can read it. Its original sections are stored with it, for consumers that speak 1.0.

mod sections;
pub(crate) mod fields;
mod headers;
mod stored;
pub(crate) mod inbound;
pub(crate) mod outbound;
#[cfg(test)]
mod tests;

pub(crate) use self::sections::{Body, Sections};

/// Converts a message as for a publish to a queue, and then as for its delivery. Returns `None` if it is refused.
///
/// This is the entry point for fuzzing.
pub fn round_trip(encoded: &bytes::Bytes) -> Option<bytes::Bytes> {
    let address = crate::address::Address { exchange: String::new(), routing_key: "queue".to_owned() };
    let published = inbound::publication(encoded, &Sections::read(encoded).ok()?, &address, "user").ok()?;

    let mut delivered = bytes::BytesMut::new();
    outbound::write(&mut delivered, published.message(), &outbound::Envelope::default());
    Some(delivered.freeze())
}
