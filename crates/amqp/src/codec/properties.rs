//! The fourteen optional properties of a message.

use bytes::{BufMut, Bytes, BytesMut};

use super::reader::{Malformed, Reader};
use super::table::{Table, put_short_bytes};

/// The properties of a message. Strings are kept as raw bytes, because clients expect to receive exactly what was
/// published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties {
    /// The MIME type of the body.
    pub content_type: Option<Bytes>,
    /// The MIME content encoding of the body.
    pub content_encoding: Option<Bytes>,
    /// The application's headers. An empty table is distinct from `None`.
    pub headers: Option<Table>,
    /// The delivery mode, where 2 means persistent. Dwell persists every message regardless.
    pub delivery_mode: Option<u8>,
    /// The message priority. Higher priorities are delivered first.
    pub priority: Option<u8>,
    /// The ID that matches a reply to its request.
    pub correlation_id: Option<Bytes>,
    /// The address to send replies to.
    pub reply_to: Option<Bytes>,
    /// The message TTL in milliseconds, as a decimal string.
    pub expiration: Option<Bytes>,
    /// The application-defined message ID.
    pub message_id: Option<Bytes>,
    /// The message timestamp, in seconds since the Unix epoch.
    pub timestamp: Option<u64>,
    /// The application-defined message type (the AMQP `type` property).
    pub kind: Option<Bytes>,
    /// The user who published the message.
    pub user_id: Option<Bytes>,
    /// The application that published the message.
    pub app_id: Option<Bytes>,
    /// The cluster ID, which AMQP 0-9-1 deprecates.
    pub cluster_id: Option<Bytes>,
}

const CONTENT_TYPE: u16 = 1 << 15;
const CONTENT_ENCODING: u16 = 1 << 14;
const HEADERS: u16 = 1 << 13;
const DELIVERY_MODE: u16 = 1 << 12;
const PRIORITY: u16 = 1 << 11;
const CORRELATION_ID: u16 = 1 << 10;
const REPLY_TO: u16 = 1 << 9;
const EXPIRATION: u16 = 1 << 8;
const MESSAGE_ID: u16 = 1 << 7;
const TIMESTAMP: u16 = 1 << 6;
const KIND: u16 = 1 << 5;
const USER_ID: u16 = 1 << 4;
const APP_ID: u16 = 1 << 3;
const CLUSTER_ID: u16 = 1 << 2;
/// The unused bits of the property flags, which must be zero.
const UNKNOWN: u16 = 0b11;

impl Properties {
    /// Decodes the property flags and values. Trailing bytes are an error.
    pub fn read(bytes: Bytes) -> Result<Properties, Malformed> {
        let (properties, rest) = Properties::read_stored(bytes)?;
        if !rest.is_empty() {
            return Err(Malformed("content header has trailing bytes after its properties"));
        }
        Ok(properties)
    }

    /// Decodes the properties of a stored message. Also returns the bytes after them, which are the sections of a
    /// message that was published over AMQP 1.0.
    pub fn read_stored(bytes: Bytes) -> Result<(Properties, Bytes), Malformed> {
        let mut reader = Reader::new(bytes);
        let flags = reader.short()?;
        if flags & UNKNOWN != 0 {
            return Err(Malformed("content header has unknown property flags"));
        }
        let has = |flag: u16| flags & flag != 0;
        let text = |reader: &mut Reader, flag| has(flag).then(|| reader.short_bytes()).transpose();
        let octet = |reader: &mut Reader, flag| has(flag).then(|| reader.octet()).transpose();
        // Keep these fields in wire order, because each initializer reads the next value from the input.
        let properties = Properties {
            content_type: text(&mut reader, CONTENT_TYPE)?,
            content_encoding: text(&mut reader, CONTENT_ENCODING)?,
            headers: has(HEADERS).then(|| Table::read(&mut reader)).transpose()?,
            delivery_mode: octet(&mut reader, DELIVERY_MODE)?,
            priority: octet(&mut reader, PRIORITY)?,
            correlation_id: text(&mut reader, CORRELATION_ID)?,
            reply_to: text(&mut reader, REPLY_TO)?,
            expiration: text(&mut reader, EXPIRATION)?,
            message_id: text(&mut reader, MESSAGE_ID)?,
            timestamp: has(TIMESTAMP).then(|| reader.long_long()).transpose()?,
            kind: text(&mut reader, KIND)?,
            user_id: text(&mut reader, USER_ID)?,
            app_id: text(&mut reader, APP_ID)?,
            cluster_id: text(&mut reader, CLUSTER_ID)?,
        };
        Ok((properties, reader.rest().clone()))
    }

    /// Encodes the property flags and values. Decoding and then encoding reproduces the original bytes exactly.
    pub fn write(&self, into: &mut BytesMut) {
        let flags_at = into.len();
        into.put_u16(0);
        let mut flags = 0;
        let mut text = |into: &mut BytesMut, flag: u16, text: &Option<Bytes>| {
            if let Some(text) = text {
                flags |= flag;
                put_short_bytes(into, text);
            }
        };
        text(into, CONTENT_TYPE, &self.content_type);
        text(into, CONTENT_ENCODING, &self.content_encoding);
        if let Some(headers) = &self.headers {
            headers.write(into);
        }
        for octet in [self.delivery_mode, self.priority].into_iter().flatten() {
            into.put_u8(octet);
        }
        text(into, CORRELATION_ID, &self.correlation_id);
        text(into, REPLY_TO, &self.reply_to);
        text(into, EXPIRATION, &self.expiration);
        text(into, MESSAGE_ID, &self.message_id);
        if let Some(timestamp) = self.timestamp {
            into.put_u64(timestamp);
        }
        text(into, KIND, &self.kind);
        text(into, USER_ID, &self.user_id);
        text(into, APP_ID, &self.app_id);
        text(into, CLUSTER_ID, &self.cluster_id);
        let others = [
            (HEADERS, self.headers.is_some()),
            (DELIVERY_MODE, self.delivery_mode.is_some()),
            (PRIORITY, self.priority.is_some()),
            (TIMESTAMP, self.timestamp.is_some()),
        ];
        flags |= others.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum::<u16>();
        into[flags_at..flags_at + 2].copy_from_slice(&flags.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::super::TableWriter;
    use super::*;

    fn written(properties: &Properties) -> Bytes {
        let mut bytes = BytesMut::new();
        properties.write(&mut bytes);
        bytes.freeze()
    }

    #[test]
    fn properties_round_trip() {
        let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        let mut headers = TableWriter::default();
        headers.text("h", "v");
        let full = Properties {
            content_type: text("text/plain"),
            content_encoding: text("utf-8"),
            headers: Some(headers.finish()),
            delivery_mode: Some(2),
            priority: Some(0),
            correlation_id: text("c"),
            reply_to: text(""),
            expiration: text("5000"),
            message_id: text("m"),
            timestamp: Some(7),
            kind: text("k"),
            user_id: text("guest"),
            app_id: text("a"),
            cluster_id: text("x"),
        };
        let some = Properties { priority: Some(9), timestamp: Some(1), ..Properties::default() };
        let empty_headers = Properties { headers: Some(Table::default()), ..Properties::default() };
        for properties in [full, some, empty_headers, Properties::default()] {
            let bytes = written(&properties);
            assert_eq!(Properties::read(bytes), Ok(properties));
        }
    }

    #[test]
    fn trailing_or_missing_bytes_are_rejected() {
        let bytes = written(&Properties { priority: Some(9), ..Properties::default() });
        assert!(Properties::read(bytes.slice(..2)).is_err());
        let mut longer = BytesMut::from(&bytes[..]);
        longer.put_u8(0);
        assert!(Properties::read(longer.freeze()).is_err());
        assert!(Properties::read(Bytes::from_static(&[0, 1])).is_err());
    }
}
