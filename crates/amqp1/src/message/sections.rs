//! Splits an encoded message into its sections.

use crate::codec::descriptor::{
    AMQP_SEQUENCE, AMQP_VALUE, APPLICATION_PROPERTIES, DATA, DELIVERY_ANNOTATIONS, FOOTER, HEADER, MESSAGE_ANNOTATIONS,
    PROPERTIES,
};
use crate::codec::value::{Decoded, Described, Items, Malformed, Value};

/// The maximum number of data sections in a message. Each one is stored with its own framing.
const DATA_SECTIONS_MAX: usize = 4096;
/// The section `amqp-value` with a null.
const NULL_VALUE: &[u8] = &[0x00, 0x53, AMQP_VALUE as u8, 0x40];

/// The sections of a message, with the fields that the gateway reads.
#[derive(Debug, Default)]
pub struct Sections<'a> {
    pub priority: Option<u8>,
    pub ttl_ms: Option<u32>,
    pub delivery_annotations: Items<'a>,
    pub message_annotations: Items<'a>,
    pub properties: Properties<'a>,
    pub application_properties: Items<'a>,
    pub body: Body<'a>,
    /// The bare message and the footer, which consumers must receive unchanged.
    pub immutable: &'a [u8],
}

/// The fields of the section `properties`.
#[derive(Debug, Default)]
pub struct Properties<'a> {
    pub message_id: Value<'a>,
    pub user_id: Option<&'a [u8]>,
    pub to: Option<&'a str>,
    pub subject: Option<&'a str>,
    pub reply_to: Option<&'a str>,
    pub correlation_id: Value<'a>,
    /// The encoded ID that a reply carries: the correlation ID, or else the message ID, or else nothing.
    pub reply_id: &'a [u8],
    pub content_type: Option<&'a str>,
    pub content_encoding: Option<&'a str>,
    pub absolute_expiry_time_ms: Option<i64>,
    pub creation_time_ms: Option<i64>,
    pub group_id: Option<&'a str>,
}

/// The body of a message. Its slices are parts of [`Sections::immutable`].
#[derive(Debug, Default)]
pub enum Body<'a> {
    /// No body, or a null.
    #[default]
    Empty,
    /// The contents of the data sections, or of a value that is a binary.
    Data(Vec<&'a [u8]>),
    /// A value that is a string.
    Text(&'a str),
    /// The encoded sections of any other body.
    Encoded(&'a [u8]),
}

impl<'a> Sections<'a> {
    /// Decodes a message. The items of its maps are checked only when they are read.
    pub fn read(encoded: &'a [u8]) -> Decoded<Sections<'a>> {
        // RabbitMQ's Python client writes a missing body first, in place of the header.
        let encoded = encoded.strip_prefix(NULL_VALUE).filter(|rest| !rest.is_empty()).unwrap_or(encoded);
        let mut sections = Sections { immutable: encoded, ..Sections::default() };
        let mut rest = encoded;
        let mut previous = 0;
        // The input from the first section of the body on.
        let mut from_body = rest;

        while !rest.is_empty() {
            let Value::Described(section) = Value::read(&mut rest)? else {
                return Err(Malformed("a message contains a value that is not a section"));
            };
            if !may_follow(previous, section.descriptor) {
                return Err(Malformed("a message has an unknown section, or its sections are out of order"));
            }

            sections.add(section, &from_body[..from_body.len() - rest.len()])?;
            previous = section.descriptor;
            if previous < PROPERTIES {
                sections.immutable = rest;
            }
            if previous < DATA {
                from_body = rest;
            }
        }
        Ok(sections)
    }

    /// Reads one section. If it is part of the body, `body` has the encoded sections of the body so far.
    fn add(&mut self, section: Described<'a>, body: &'a [u8]) -> Decoded<()> {
        match section.descriptor {
            HEADER => {
                let mut fields = section.fields()?;
                // durable
                fields.skip(1)?;
                self.priority = fields.unsigned()?;
                self.ttl_ms = fields.unsigned()?;
            }
            DELIVERY_ANNOTATIONS => self.delivery_annotations = section.value()?.map()?,
            MESSAGE_ANNOTATIONS => self.message_annotations = section.value()?.map()?,
            PROPERTIES => self.properties = Properties::read(section.fields()?)?,
            APPLICATION_PROPERTIES => self.application_properties = section.value()?.map()?,
            FOOTER => {}
            descriptor => match (descriptor, section.value()?, &mut self.body) {
                (DATA, _, Body::Data(parts)) if parts.len() == DATA_SECTIONS_MAX => {
                    return Err(Malformed("a message has more than 4096 data sections"));
                }
                (DATA, Value::Binary(part), Body::Data(parts)) => parts.push(part),
                (DATA | AMQP_VALUE, Value::Binary(part), _) => self.body = Body::Data(vec![part]),
                (DATA | AMQP_VALUE, Value::Null, _) => {}
                (AMQP_VALUE, Value::String(text), _) => self.body = Body::Text(text),
                (AMQP_VALUE, ..) | (AMQP_SEQUENCE, Value::List(_), _) => self.body = Body::Encoded(body),
                _ => return Err(Malformed("a section of the body has the wrong type")),
            },
        }
        Ok(())
    }
}

impl<'a> Body<'a> {
    /// Returns the parts that, joined, are the body for other protocols.
    pub fn parts(&self) -> impl Iterator<Item = &'a [u8]> {
        let (several, single) = match self {
            Body::Empty => (&[][..], None),
            Body::Data(parts) => (&parts[..], None),
            Body::Text(text) => (&[][..], Some(text.as_bytes())),
            Body::Encoded(encoded) => (&[][..], Some(*encoded)),
        };
        several.iter().copied().chain(single)
    }
}

impl<'a> Properties<'a> {
    fn read(mut fields: Items<'a>) -> Decoded<Properties<'a>> {
        let (message_id, encoded_message_id) = fields.encoded_field()?;
        let user_id = fields.binary()?;
        let to = fields.text()?;
        let subject = fields.text()?;
        let reply_to = fields.text()?;
        let (correlation_id, encoded_correlation_id) = fields.encoded_field()?;

        Ok(Properties {
            message_id,
            user_id,
            to,
            subject,
            reply_to,
            correlation_id,
            reply_id: if correlation_id == Value::Null { encoded_message_id } else { encoded_correlation_id },
            content_type: fields.text()?,
            content_encoding: fields.text()?,
            absolute_expiry_time_ms: fields.timestamp()?,
            creation_time_ms: fields.timestamp()?,
            group_id: fields.text()?,
        })
    }
}

/// Returns whether the section `next` may come after the section `previous`, which is 0 at the start.
fn may_follow(previous: u64, next: u64) -> bool {
    match (previous, next) {
        (DATA, DATA) | (AMQP_SEQUENCE, AMQP_SEQUENCE) => true,
        (DATA..=AMQP_VALUE, next) => next == FOOTER,
        (previous, next) => previous < next && (HEADER..=FOOTER).contains(&next),
    }
}
